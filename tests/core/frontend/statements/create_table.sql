# the shortest ones
CREATE TABLE beats (at TIMESTAMP TIME INDEX);
--> beats: at timestamp_ms TIME
create table beats (at timestamp time index)
--> beats: at timestamp_ms TIME
CREATE TABLE beats (at TIMESTAMP, TIME INDEX (at));
--> beats: at timestamp_ms TIME
CREATE TABLE IF NOT EXISTS beats (at TIMESTAMP TIME INDEX);
--> beats: at timestamp_ms TIME | unless it is there
CREATE TABLE metrics.beats (at TIMESTAMP TIME INDEX);
--> metrics.beats: at timestamp_ms TIME
CREATE TABLE greptime.metrics.beats (at TIMESTAMP TIME INDEX);
--> metrics.beats: at timestamp_ms TIME
CREATE TABLE other.metrics.beats (at TIMESTAMP TIME INDEX);
--> SqlSyntax: other.metrics.beats: a table's name is NAME, DATABASE.NAME or greptime.DATABASE.NAME
CREATE TABLE a.b.c.d (at TIMESTAMP TIME INDEX);
--> SqlSyntax: a.b.c.d: a table's name is NAME, DATABASE.NAME or greptime.DATABASE.NAME

# tags, and where they are named
CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, busy DOUBLE);
--> cpu: host string TAG, ts timestamp_ms TIME, busy float64
CREATE TABLE cpu (host STRING, ts TIMESTAMP TIME INDEX, busy DOUBLE, PRIMARY KEY (host));
--> cpu: host string TAG, ts timestamp_ms TIME, busy float64
CREATE TABLE cpu (host STRING, core STRING, ts TIMESTAMP, busy DOUBLE, TIME INDEX (ts), PRIMARY KEY (host, core));
--> cpu: host string TAG, core string TAG, ts timestamp_ms TIME, busy float64
CREATE TABLE cpu (host STRING, core STRING, ts TIMESTAMP, busy DOUBLE, PRIMARY KEY (core, host), TIME INDEX (ts));
--> cpu: host string TAG, core string TAG, ts timestamp_ms TIME, busy float64
CREATE TABLE cpu (host STRING PRIMARY KEY, core STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX);
--> cpu: host string TAG, core string TAG, ts timestamp_ms TIME
CREATE TABLE cpu (ts TIMESTAMP NOT NULL TIME INDEX, host STRING NOT NULL, PRIMARY KEY (host));
--> cpu: ts timestamp_ms TIME, host string TAG NOT NULL
CREATE TABLE cpu (ts TIMESTAMP TIME INDEX NOT NULL, host STRING NULL, PRIMARY KEY (host));
--> cpu: ts timestamp_ms TIME, host string TAG
CREATE TABLE cpu (ts TIMESTAMP TIME INDEX, host STRING, PRIMARY KEY (rack));
--> NoColumn: there is no column 'rack'
CREATE TABLE cpu (ts TIMESTAMP TIME INDEX, host STRING, PRIMARY KEY ());
--> SqlSyntax: expected more, found ')'
CREATE TABLE cpu (ts TIMESTAMP TIME INDEX, host STRING, PRIMARY KEY (host), PRIMARY KEY (host));
--> cpu: ts timestamp_ms TIME, host string TAG

# the time in the primary key says what is so anyway
CREATE TABLE cpu (host STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (host, ts));
--> cpu: host string TAG, ts timestamp_ms TIME
CREATE TABLE readings (at TIMESTAMPTZ NOT NULL, device TEXT NOT NULL, value DOUBLE PRECISION, PRIMARY KEY (device, at));
--> readings: at timestamp_us TIME, device string TAG NOT NULL, value float64
CREATE TABLE readings (at TIMESTAMPTZ, seen TIMESTAMPTZ, device TEXT, PRIMARY KEY (device, at, seen));
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: at TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart

# no time, or two
CREATE TABLE users (name TEXT, mail TEXT);
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: ts TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart
CREATE TABLE users (id BIGINT PRIMARY KEY, made TIMESTAMPTZ DEFAULT now());
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: made TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart
CREATE TABLE users (id STRING, a TIMESTAMP TIME INDEX, b TIMESTAMP TIME INDEX);
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: a TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart
CREATE TABLE users (id STRING, a TIMESTAMP TIME INDEX, TIME INDEX (a));
--> users: id string, a timestamp_ms TIME
CREATE TABLE users (id STRING, a TIMESTAMP TIME INDEX, b TIMESTAMP, TIME INDEX (b));
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: a TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart
CREATE TABLE users (id STRING TIME INDEX);
--> BadInput: columns: a table has exactly one time column, of type timestamp_s, timestamp_ms, timestamp_us, timestamp_ns
CREATE TABLE users (id BIGINT TIME INDEX);
--> BadInput: columns: a table has exactly one time column, of type timestamp_s, timestamp_ms, timestamp_us, timestamp_ns
CREATE TABLE users (id STRING, TIME INDEX (made));
--> NoColumn: there is no column 'made'

# integers of each width
CREATE TABLE n (t TIMESTAMP TIME INDEX, a TINYINT, b SMALLINT, c INT, d INTEGER, e BIGINT);
--> n: t timestamp_ms TIME, a int8, b int16, c int32, d int32, e int64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a TINYINT UNSIGNED, b SMALLINT UNSIGNED, c INT UNSIGNED, d BIGINT UNSIGNED);
--> n: t timestamp_ms TIME, a uint8, b uint16, c uint32, d uint64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a INTEGER UNSIGNED NOT NULL, b INT(11), c BIGINT(20) UNSIGNED);
--> n: t timestamp_ms TIME, a uint32 NOT NULL, b int32, c uint64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a INT2, b INT4, c INT8);
--> n: t timestamp_ms TIME, a int16, b int32, c int64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a Int16, b Int32, c Int64);
--> n: t timestamp_ms TIME, a int16, b int32, c int64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a UInt8, b UInt16, c UInt32, d UInt64);
--> n: t timestamp_ms TIME, a uint8, b uint16, c uint32, d uint64

# other numbers
CREATE TABLE n (t TIMESTAMP TIME INDEX, a FLOAT, b REAL, c DOUBLE, d DOUBLE PRECISION);
--> n: t timestamp_ms TIME, a float32, b float32, c float64, d float64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a FLOAT4, b FLOAT8, c Float32, d Float64);
--> n: t timestamp_ms TIME, a float32, b float64, c float32, d float64
CREATE TABLE n (t TIMESTAMP TIME INDEX, a DECIMAL, b DECIMAL(10), c DECIMAL(10, 2), d NUMERIC(38, 38), e NUMERIC);
--> n: t timestamp_ms TIME, a decimal(38,10), b decimal(10,0), c decimal(10,2), d decimal(38,38), e decimal(38,10)
CREATE TABLE n (t TIMESTAMP TIME INDEX, a DECIMAL(39, 2));
--> BadValue: DECIMAL(39, 2): at most 38 digits, the scale among them
CREATE TABLE n (t TIMESTAMP TIME INDEX, a DECIMAL(5, 6));
--> BadValue: DECIMAL(5, 6): at most 38 digits, the scale among them
CREATE TABLE n (t TIMESTAMP TIME INDEX, a DECIMAL(0));
--> BadValue: DECIMAL(0, 0): at most 38 digits, the scale among them

# text, bytes, truth
CREATE TABLE s (t TIMESTAMP TIME INDEX, a STRING, b TEXT, c VARCHAR, d VARCHAR(255), e CHAR(3), f CHARACTER VARYING(9));
--> s: t timestamp_ms TIME, a string, b string, c string, d string, e string, f string
CREATE TABLE s (t TIMESTAMP TIME INDEX, a TINYTEXT, b MEDIUMTEXT, c LONGTEXT);
--> s: t timestamp_ms TIME, a string, b string, c string
CREATE TABLE s (t TIMESTAMP TIME INDEX, a BINARY, b VARBINARY, c BYTEA, d BLOB);
--> s: t timestamp_ms TIME, a binary, b binary, c binary, d binary
CREATE TABLE s (t TIMESTAMP TIME INDEX, a BOOLEAN, b BOOL);
--> s: t timestamp_ms TIME, a bool, b bool
CREATE TABLE s (t TIMESTAMP TIME INDEX, a JSON, b JSONB);
--> s: t timestamp_ms TIME, a json, b json

# times
CREATE TABLE t (a TIMESTAMP(0) TIME INDEX, b TIMESTAMP(3), c TIMESTAMP(6), d TIMESTAMP(9), e DATE);
--> t: a timestamp_s TIME, b timestamp_ms, c timestamp_us, d timestamp_ns, e date
CREATE TABLE t (a TIMESTAMP_S TIME INDEX, b TIMESTAMP_MS, c TIMESTAMP_US, d TIMESTAMP_NS);
--> t: a timestamp_s TIME, b timestamp_ms, c timestamp_us, d timestamp_ns
CREATE TABLE t (a TimestampSecond TIME INDEX, b TimestampMillisecond, c TimestampMicrosecond, d TimestampNanosecond);
--> t: a timestamp_s TIME, b timestamp_ms, c timestamp_us, d timestamp_ns
CREATE TABLE t (a DATETIME TIME INDEX, b DATETIME(3), c TIMESTAMPTZ, d TIMESTAMP WITH TIME ZONE, e TIMESTAMPTZ(3));
--> t: a timestamp_us TIME, b timestamp_ms, c timestamp_us, d timestamp_us, e timestamp_ms
CREATE TABLE t (a TIMESTAMP WITHOUT TIME ZONE TIME INDEX, b TIMESTAMP(9) WITHOUT TIME ZONE);
--> t: a timestamp_us TIME, b timestamp_ns
CREATE TABLE t (a TIMESTAMP(4) TIME INDEX);
--> BadValue: TIMESTAMP(4): the fraction of a second has 0, 3, 6 or 9 digits
CREATE TABLE t (a TIMESTAMP (3) TIME INDEX);
--> t: a timestamp_ms TIME

# types that there are not
CREATE TABLE x (t TIMESTAMP TIME INDEX, a INTERVAL);
--> Unsupported: a column cannot be an INTERVAL: keep the length as a number, say of seconds. Queries compute with INTERVAL
CREATE TABLE x (t TIMESTAMP TIME INDEX, a VECTOR(3));
--> Unsupported: type VECTOR is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a UUID);
--> Unsupported: type UUID is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a INT[]);
--> Unsupported: type ARRAY is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a STRUCT<b INT>);
--> Unsupported: type STRUCT is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a ENUM('up', 'down'));
--> Unsupported: type ENUM is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a SERIAL);
--> Unsupported: type SERIAL is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a nonsense);
--> Unsupported: type NONSENSE is not supported; there are STRING, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, each also UNSIGNED, FLOAT, DOUBLE, DECIMAL(precision, scale), DATE, TIMESTAMP(0, 3, 6 or 9), BINARY and JSON
CREATE TABLE x (t TIMESTAMP TIME INDEX, a);
--> SqlSyntax: expected a type behind column 'a'
CREATE TABLE x (t TIMESTAMP TIME INDEX, a NOT NULL);
--> SqlSyntax: expected a type behind column 'a'

# defaults
CREATE TABLE d (t TIMESTAMP DEFAULT CURRENT_TIMESTAMP TIME INDEX);
--> d: t timestamp_ms TIME = now()
CREATE TABLE d (t TIMESTAMP DEFAULT CURRENT_TIMESTAMP() TIME INDEX);
--> d: t timestamp_ms TIME = now()
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT now());
--> d: t timestamp_ms TIME = now()
CREATE TABLE d (t TIMESTAMP NOT NULL DEFAULT current_timestamp(), TIME INDEX (t));
--> d: t timestamp_ms TIME = now()
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT '2024-02-29 12:00:00+01:00');
--> d: t timestamp_ms TIME = '2024-02-29 12:00:00+01:00'
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT 1700000000000);
--> d: t timestamp_ms TIME = 1700000000000
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT 'once upon a time');
--> BadValue: column 't' (timestamp_ms): Failed to parse string: 'once upon a time' as a scalar of type timestamp[ms]
CREATE TABLE d (t TIMESTAMP TIME INDEX, a DOUBLE DEFAULT 1.5, b INT DEFAULT -1, c STRING DEFAULT 'it''s', d BOOLEAN DEFAULT FALSE);
--> d: t timestamp_ms TIME, a float64 = 1.5, b int32 = -1, c string = 'it''s', d bool = FALSE
CREATE TABLE d (t TIMESTAMP TIME INDEX, a DOUBLE DEFAULT 0 NOT NULL, b DOUBLE NOT NULL DEFAULT 0);
--> d: t timestamp_ms TIME, a float64 NOT NULL = 0, b float64 NOT NULL = 0
CREATE TABLE d (t TIMESTAMP TIME INDEX, a DOUBLE DEFAULT NULL, b STRING DEFAULT '', c TEXT DEFAULT 'new'::text);
--> d: t timestamp_ms TIME, a float64, b string = '', c string = 'new'
CREATE TABLE d (t TIMESTAMPTZ TIME INDEX DEFAULT now()::timestamp, a DOUBLE DEFAULT CAST(1 AS INT), b DOUBLE DEFAULT 8.2::numeric);
--> d: t timestamp_us TIME = now(), a float64 = 1, b float64 = 8.2
CREATE TABLE d (t TIMESTAMP TIME INDEX, a DOUBLE DEFAULT CAST(1.7 AS INT));
--> Unsupported: column 'a': the cast in DEFAULT CAST(1.7 AS INT) may change its value, and is not kept
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT now()::date);
--> Unsupported: column 't': the cast in DEFAULT now()::date may change its value, and is not kept
CREATE TABLE d (t TIMESTAMP TIME INDEX DEFAULT now()::timestamp(0));
--> Unsupported: column 't': the cast in DEFAULT now()::timestamp(0) may change its value, and is not kept
CREATE TABLE d (t TIMESTAMP TIME INDEX, host STRING DEFAULT 'unknown' PRIMARY KEY);
--> d: t timestamp_ms TIME, host string TAG = 'unknown'
CREATE TABLE d (t TIMESTAMP TIME INDEX, a INT DEFAULT 'many');
--> BadValue: column 'a' (int32): Failed to parse string: 'many' as a scalar of type int32
CREATE TABLE d (t TIMESTAMP TIME INDEX, a TINYINT DEFAULT 300);
--> BadValue: column 'a' (int8): Failed to parse string: '300' as a scalar of type int8
CREATE TABLE d (t TIMESTAMP TIME INDEX, a INT DEFAULT 1 + 1);
--> Unsupported: column 'a': DEFAULT 1 + 1 is neither a plain value nor, for a time, now()
CREATE TABLE d (t TIMESTAMP TIME INDEX, a STRING DEFAULT uuid());
--> Unsupported: column 'a': DEFAULT uuid() is neither a plain value nor, for a time, now()
CREATE TABLE d (t TIMESTAMP TIME INDEX, a STRING DEFAULT now());
--> Unsupported: column 'a': DEFAULT now() is neither a plain value nor, for a time, now()
CREATE TABLE d (t TIMESTAMP TIME INDEX, a JSON DEFAULT '{"a": 1}', b JSON DEFAULT '{');
--> BadValue: column 'b' (json): Input data was truncated
CREATE TABLE d (t TIMESTAMP TIME INDEX, a DATE DEFAULT '2024-02-30');
--> BadValue: column 'a' (date): Failed to parse string: '2024-02-30' as a scalar of type date32[day]

# comments, of people and of columns
CREATE TABLE c (t TIMESTAMP TIME INDEX COMMENT 'when', a DOUBLE COMMENT 'how much; in all');
--> c: t timestamp_ms TIME (when), a float64 (how much; in all)
CREATE TABLE c (t TIMESTAMP TIME INDEX, a DOUBLE NULL COMMENT 'x' DEFAULT 1) COMMENT = 'of machines';
--> c: t timestamp_ms TIME, a float64 = 1 (x) | (of machines)
CREATE TABLE c (t TIMESTAMP TIME INDEX) COMMENT 'of machines';
--> c: t timestamp_ms TIME | (of machines)
CREATE TABLE c ( -- a table
    t TIMESTAMP TIME INDEX, /* its time */
    a DOUBLE -- its only field
);
--> c: t timestamp_ms TIME, a float64

# commas that people leave
CREATE TABLE k (t TIMESTAMP TIME INDEX, a DOUBLE,);
--> k: t timestamp_ms TIME, a float64
CREATE TABLE k (t TIMESTAMP, a STRING, TIME INDEX (t), PRIMARY KEY (a),) WITH (ttl = '7d',);
--> k: t timestamp_ms TIME, a string TAG | for 604800000 ms
CREATE TABLE k (t TIMESTAMP TIME INDEX,, a DOUBLE);
--> SqlSyntax: there is nothing before a comma in line 1
CREATE TABLE k (, t TIMESTAMP TIME INDEX);
--> SqlSyntax: there is nothing before a comma in line 1

# names
CREATE TABLE "My Table" ("When" TIMESTAMP TIME INDEX, `How Much` DOUBLE, MiXed DOUBLE);
--> My Table: When timestamp_ms TIME, How Much float64, mixed float64
CREATE TABLE `quote""d` (t TIMESTAMP TIME INDEX, `order` STRING, `select` DOUBLE);
--> quote""d: t timestamp_ms TIME, order string, select float64
CREATE TABLE words (time TIMESTAMP TIME INDEX, index STRING, key STRING, value DOUBLE, timestamp BIGINT, PRIMARY KEY (index));
--> words: time timestamp_ms TIME, index string TAG, key string, value float64, timestamp int64
CREATE TABLE words (date TIMESTAMP TIME INDEX, type STRING, status INT, user STRING, level STRING, name STRING, comment STRING);
--> words: date timestamp_ms TIME, type string, status int32, user string, level string, name string, comment string
CREATE TABLE words (ts TIMESTAMP TIME INDEX, text TEXT, json JSON, string STRING, int INT, double DOUBLE, default_ DOUBLE);
--> words: ts timestamp_ms TIME, text string, json json, string string, int int32, double float64, default_ float64
CREATE TABLE words (time TIMESTAMP, TIME INDEX (time));
--> words: time timestamp_ms TIME
CREATE TABLE größe (zeit TIMESTAMP TIME INDEX, wert DOUBLE);
--> größe: zeit timestamp_ms TIME, wert float64
CREATE TABLE twice (t TIMESTAMP TIME INDEX, a DOUBLE, A STRING);
--> SqlSyntax: column 'a' is named twice
CREATE TABLE twice (t TIMESTAMP TIME INDEX, a DOUBLE, "A" STRING);
--> twice: t timestamp_ms TIME, a float64, A string
CREATE TABLE own (t TIMESTAMP TIME INDEX, _metasrv_epoch DOUBLE);
--> BadInput: column _metasrv_epoch: names that begin with _metasrv_ are the datanodes' own
CREATE TABLE 'quoted' (t TIMESTAMP TIME INDEX);
--> quoted: t timestamp_ms TIME

# options
CREATE TABLE o (t TIMESTAMP TIME INDEX) ENGINE=mito;
--> o: t timestamp_ms TIME
CREATE TABLE o (t TIMESTAMP TIME INDEX) ENGINE = mito WITH (ttl = '30 days');
--> o: t timestamp_ms TIME | for 2592000000 ms
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH ('ttl' = '1 day 12 hours');
--> o: t timestamp_ms TIME | for 129600000 ms
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH ("ttl" = '90m');
--> o: t timestamp_ms TIME | for 5400000 ms
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl = '6M 1D 1MS');
--> o: t timestamp_ms TIME | for 15866496001 ms
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl = 'forever');
--> o: t timestamp_ms TIME
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl = 'instant');
--> BadValue: ttl 'instant' is no length of time: write one like '7d', '12 hours' or 'forever'
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl = 'soon');
--> BadValue: ttl 'soon' is no length of time: write one like '7d', '12 hours' or 'forever'
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl = 7);
--> BadValue: ttl '7' is no length of time: write one like '7d', '12 hours' or 'forever'
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (merge_mode = 'last_non_null');
--> o: t timestamp_ms TIME | last_non_null
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (merge_mode = 'last_row', ttl = '1w');
--> o: t timestamp_ms TIME | for 604800000 ms
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (merge_mode = 'first');
--> BadValue: merge_mode 'first' is not one of last_row, last_non_null
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (append_mode = 'true');
--> Unsupported: append_mode is not supported: writes are repeated through a failover, and a row without a key would be there twice. Leave it out, and name what tells rows apart in PRIMARY KEY
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH ('append_mode' = true);
--> Unsupported: append_mode is not supported: writes are repeated through a failover, and a row without a key would be there twice. Leave it out, and name what tells rows apart in PRIMARY KEY
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (append_mode = 'false');
--> o: t timestamp_ms TIME
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (compaction.type = 'twcs');
--> Unsupported: there is no option 'compaction.type'; there are ttl, merge_mode, comment
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH ('compaction.type' = 'twcs', 'compaction.twcs.time_window' = '1d');
--> Unsupported: there is no option 'compaction.type'; there are ttl, merge_mode, comment
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (colour = 'red');
--> Unsupported: there is no option 'colour'; there are ttl, merge_mode, comment
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH (ttl '1d');
--> SqlSyntax: expected =, found '1d'
CREATE TABLE o (t TIMESTAMP TIME INDEX) WITH ();
--> o: t timestamp_ms TIME
CREATE TABLE o (t TIMESTAMP TIME INDEX) TABLESPACE fast;
--> Unsupported: TABLESPACE is not supported

# indexes for searching change no answer
CREATE TABLE i (t TIMESTAMP TIME INDEX, host STRING INVERTED INDEX PRIMARY KEY, id STRING SKIPPING INDEX);
--> i: t timestamp_ms TIME, host string TAG, id string
CREATE TABLE i (t TIMESTAMP TIME INDEX, msg STRING FULLTEXT INDEX WITH (analyzer = 'English', case_sensitive = 'false'));
--> i: t timestamp_ms TIME, msg string
CREATE TABLE i (t TIMESTAMP TIME INDEX, msg STRING FULLTEXT);
--> i: t timestamp_ms TIME, msg string
CREATE TABLE i (t TIMESTAMP TIME INDEX, msg STRING SKIPPING INDEX WITH (granularity = 1024, type = 'BLOOM') NOT NULL);
--> i: t timestamp_ms TIME, msg string NOT NULL

# what would change answers is refused
CREATE TABLE r (t TIMESTAMP TIME INDEX, a STRING UNIQUE);
--> Unsupported: UNIQUE is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, a STRING, UNIQUE (a));
--> Unsupported: UNIQUE in CREATE TABLE is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, a DOUBLE CHECK (a > 0));
--> Unsupported: CHECK is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, a DOUBLE REFERENCES other (a));
--> Unsupported: REFERENCES is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, a DOUBLE, b DOUBLE GENERATED ALWAYS AS (a * 2) STORED);
--> Unsupported: GENERATED is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, a BIGINT AUTO_INCREMENT);
--> Unsupported: AUTO_INCREMENT is not supported
CREATE TABLE r (t TIMESTAMP TIME INDEX, FOREIGN KEY (a) REFERENCES other (a));
--> Unsupported: FOREIGN KEY is not supported
CREATE TEMPORARY TABLE r (t TIMESTAMP TIME INDEX);
--> Unsupported: CREATE TEMPORARY is not supported
CREATE EXTERNAL TABLE r (t TIMESTAMP TIME INDEX) WITH (location = '/x', format = 'csv');
--> Unsupported: CREATE EXTERNAL is not supported
CREATE OR REPLACE TABLE r (t TIMESTAMP TIME INDEX);
--> Unsupported: REPLACE in CREATE TABLE is not supported

# partitions
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host) PARTITIONS 4;
--> p: host string TAG, t timestamp_ms TIME | by host in 4
CREATE TABLE p (a STRING, b STRING, t TIMESTAMP TIME INDEX, PRIMARY KEY (a, b)) PARTITION BY HASH (b, a) PARTITIONS 16 ENGINE=mito;
--> p: a string TAG, b string TAG, t timestamp_ms TIME | by b, a in 16
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) ENGINE=mito PARTITION BY HASH(host) PARTITIONS 1;
--> p: host string TAG, t timestamp_ms TIME | by host in 1
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host);
--> SqlSyntax: expected PARTITIONS and a number, found the end of the statement
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host) PARTITIONS 0;
--> BadValue: PARTITIONS 0: not 1 to 4000; some for each datanode are enough
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host) PARTITIONS 1000000;
--> BadValue: PARTITIONS 1000000: not 1 to 4000; some for each datanode are enough
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host) PARTITIONS many;
--> BadValue: PARTITIONS many: not 1 to 4000; some for each datanode are enough
CREATE TABLE p (host STRING, t TIMESTAMP TIME INDEX) PARTITION BY HASH (host) PARTITIONS 2;
--> BadValue: PARTITION names columns of the primary key: they say in which region a row is
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY HASH (rack) PARTITIONS 2;
--> NoColumn: there is no column 'rack'
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION BY RANGE (host);
--> SqlSyntax: expected HASH, as in: PARTITION BY HASH (host) PARTITIONS 4, found 'RANGE'

# partitions that are ranges
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (host) (host < 'm', host >= 'm');
--> p: host string TAG, t timestamp_ms TIME | by host in 2 | "host" < 'm', "host" >= 'm'
CREATE TABLE p (a INT PRIMARY KEY, b STRING, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 10, a >= 10 AND a < 20, a >= 20,);
--> p: a int32 TAG, b string, t timestamp_ms TIME | by a in 3 | "a" < 10, "a" >= 10 AND "a" < 20, "a" >= 20
CREATE TABLE p (a INT, b STRING, t TIMESTAMP TIME INDEX, PRIMARY KEY (a, b)) PARTITION ON COLUMNS (a, b) (
  a < 10, a = 10 AND b < 'a', a = 10 AND b >= 'a' AND b < 'o', a = 10 AND b >= 'o', a > 10,
);
--> p: a int32 TAG, b string TAG, t timestamp_ms TIME | by a, b in 5 | "a" < 10, "a" = 10 AND "b" < 'a', "a" = 10 AND "b" >= 'a' AND "b" < 'o', "a" = 10 AND "b" >= 'o', "a" > 10
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a = 5 OR a > 7, a != 5 AND 7 >= a);
--> p: a int32 TAG, t timestamp_ms TIME | by a in 2 | ("a" = 5) OR ("a" > 7), ("a" < 5) OR ("a" > 5 AND "a" <= 7)
CREATE TABLE p (`How Much` INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (`How Much`) (`How Much` < -1, `How Much` >= -1);
--> p: How Much int32 TAG, t timestamp_ms TIME | by How Much in 2 | "How Much" < -1, "How Much" >= -1
CREATE TABLE p (day TIMESTAMP(0) PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (day) (day < '2024-01-01', day >= '2024-01-01');
--> p: day timestamp_s TAG, t timestamp_ms TIME | by day in 2 | "day" < 1704067200, "day" >= 1704067200
CREATE TABLE p (host STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (host) ();
--> p: host string TAG, t timestamp_ms TIME | by host in 1
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 10, a > 10 AND a < 20, a >= 20);
--> BadValue: no range has the keys with "a" = 10
CREATE TABLE p (b STRING PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (b) (b >= 'a', b <= 'o');
--> BadValue: two ranges have the keys with "b" >= 'a' AND "b" <= 'o'
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 10, a >= 10, a < 5 AND a > 6);
--> BadValue: no key is in the range a < 5 AND a > 6
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 10);
--> BadValue: no range has the keys with "a" >= 10
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 10, b >= 10);
--> NoColumn: b is none of the columns behind PARTITION ON COLUMNS
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 'many', a >= 'many');
--> BadValue: column 'a' (int32): Failed to parse string: 'many' as a scalar of type int32
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a % 2 = 0, a % 2 = 1);
--> SqlSyntax: a % 2 = 0 compares no column with a value: write ranges like: host >= 'a' AND host < 'm'
CREATE TABLE p (a DOUBLE PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 1.5, a >= 1.5);
--> BadInput: column a: ranges are of text, whole numbers and times, not of float64
CREATE TABLE p (a INT, t TIMESTAMP TIME INDEX) PARTITION ON COLUMNS (a) (a < 5, a >= 5);
--> BadValue: PARTITION names columns of the primary key: they say in which region a row is
CREATE TABLE p (a INT PRIMARY KEY, t TIMESTAMP TIME INDEX) PARTITION (a) (a < 5, a >= 5);
--> SqlSyntax: expected ON COLUMNS, as in: PARTITION ON COLUMNS (host) (host < 'm', host >= 'm'), found '('

# not whole
CREATE TABLE
--> SqlSyntax: expected table name, found the end of the statement
CREATE TABLE z
--> SqlSyntax: expected the columns of the table, in brackets
CREATE TABLE z (
--> SqlSyntax: expected ), found the end of the statement
CREATE TABLE z ()
--> SqlSyntax: name exactly one TIME INDEX, the time of a row, as in: ts TIMESTAMP TIME INDEX; PRIMARY KEY names what tells rows of the same time apart
CREATE TABLE z (t TIMESTAMP TIME INDEX
--> SqlSyntax: expected ), found the end of the statement
CREATE TABLE z (t TIMESTAMP TIME INDEX))
--> SqlSyntax: expected the end of the statement, found ')'
CREATE TABLE z (t TIMESTAMP TIME INDEX) and more
--> SqlSyntax: expected the end of the statement, found 'and'
CREATE TABLE (t TIMESTAMP TIME INDEX)
--> SqlSyntax: expected table name, found '('
CREATE z (t TIMESTAMP TIME INDEX)
--> SqlSyntax: expected ), found 'TIMESTAMP'
CREATE TABLE z (t TIMESTAMP TIME INDEX a DOUBLE)
--> SqlSyntax: expected ), found 'a'
CREATE TABLE IF EXISTS z (t TIMESTAMP TIME INDEX)
--> SqlSyntax: expected the end of the statement, found 'EXISTS'
CREATE TABLE z (t TIMESTAMP TIME INDEX, 'a' DOUBLE)
--> SqlSyntax: 'a' is no name of a column
CREATE TABLE z (t TIMESTAMP TIME INDEX, 5 DOUBLE)
--> SqlSyntax: 5 is no name of a column
CREATE TABLE t (host TEXT, ts TIMESTAMP TIME INDEX, CONSTRAINT pk_t PRIMARY KEY (host, ts));
--> t: host string TAG, ts timestamp_ms TIME
CREATE TABLE t (v INT, ts TIMESTAMP TIME INDEX, CONSTRAINT positive CHECK (v > 0));
--> Unsupported: the constraint 'positive' is not supported: only a PRIMARY KEY is
