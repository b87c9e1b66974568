"""The columns of PostgreSQL's system tables, as release 15 has them: tools ask for all of them by name, or with a star.

A column without a type is text. `char` is text that is empty, not null, where nothing is said.
"""

COLUMNS = """
pg_aggregate: aggfnoid, aggkind char, aggnumdirectargs int2, aggtransfn, aggfinalfn, aggcombinefn, aggserialfn,
  aggdeserialfn, aggmtransfn, aggminvtransfn, aggmfinalfn, aggfinalextra bool, aggmfinalextra bool, aggfinalmodify
  char, aggmfinalmodify char, aggsortop int8, aggtranstype int8, aggtransspace int4, aggmtranstype int8,
  aggmtransspace int4, agginitval, aggminitval
pg_am: oid int8, amname, amhandler, amtype char
pg_attrdef: oid int8, adrelid int8, adnum int2, adbin
pg_attribute: attrelid int8, attname, atttypid int8, attstattarget int4, attlen int2, attnum int2, attndims int4,
  attcacheoff int4, atttypmod int4, attbyval bool, attalign char, attstorage char, attcompression char, attnotnull
  bool, atthasdef bool, atthasmissing bool, attidentity char, attgenerated char, attisdropped bool, attislocal bool,
  attinhcount int4, attcollation int8, attacl text[], attoptions text[], attfdwoptions text[], attmissingval text[]
pg_auth_members: roleid int8, member int8, grantor int8, admin_option bool
pg_authid: oid int8, rolname, rolsuper bool, rolinherit bool, rolcreaterole bool, rolcreatedb bool, rolcanlogin bool,
  rolreplication bool, rolbypassrls bool, rolconnlimit int4, rolpassword, rolvaliduntil time
pg_available_extensions: name, default_version, installed_version, comment
pg_cast: oid int8, castsource int8, casttarget int8, castfunc int8, castcontext char, castmethod char
pg_class: oid int8, relname, relnamespace int8, reltype int8, reloftype int8, relowner int8, relam int8, relfilenode
  int8, reltablespace int8, relpages int4, reltuples float4, relallvisible int4, reltoastrelid int8, relhasindex bool,
  relisshared bool, relpersistence char, relkind char, relnatts int2, relchecks int2, relhasrules bool, relhastriggers
  bool, relhassubclass bool, relrowsecurity bool, relforcerowsecurity bool, relispopulated bool, relreplident char,
  relispartition bool, relrewrite int8, relfrozenxid int8, relminmxid int8, relacl text[], reloptions text[],
  relpartbound, tableoid int8
pg_collation: oid int8, collname, collnamespace int8, collowner int8, collprovider char, collisdeterministic bool,
  collencoding int4, collcollate, collctype, colliculocale, collversion
pg_constraint: oid int8, conname, connamespace int8, contype char, condeferrable bool, condeferred bool, convalidated
  bool, conrelid int8, contypid int8, conindid int8, conparentid int8, confrelid int8, confupdtype char, confdeltype
  char, confmatchtype char, conislocal bool, coninhcount int4, connoinherit bool, conkey int2[], confkey int2[],
  conpfeqop int8[], conppeqop int8[], conffeqop int8[], confdelsetcols int2[], conexclop int8[], conbin
pg_conversion: oid int8, conname, connamespace int8, conowner int8, conforencoding int4, contoencoding int4, conproc,
  condefault bool
pg_database: oid int8, datname, datdba int8, encoding int4, datlocprovider char, datistemplate bool, datallowconn
  bool, datconnlimit int4, datfrozenxid int8, datminmxid int8, dattablespace int8, datcollate, datctype, daticulocale,
  datcollversion, datacl text[]
pg_default_acl: oid int8, defaclrole int8, defaclnamespace int8, defaclobjtype char, defaclacl text[]
pg_depend: classid int8, objid int8, objsubid int4, refclassid int8, refobjid int8, refobjsubid int4, deptype char
pg_description: objoid int8, classoid int8, objsubid int4, description
pg_enum: oid int8, enumtypid int8, enumsortorder float4, enumlabel
pg_event_trigger: oid int8, evtname, evtevent, evtowner int8, evtfoid int8, evtenabled char, evttags text[]
pg_extension: oid int8, extname, extowner int8, extnamespace int8, extrelocatable bool, extversion, extconfig int8[],
  extcondition text[]
pg_foreign_data_wrapper: oid int8, fdwname, fdwowner int8, fdwhandler int8, fdwvalidator int8, fdwacl text[],
  fdwoptions text[]
pg_foreign_server: oid int8, srvname, srvowner int8, srvfdw int8, srvtype, srvversion, srvacl text[], srvoptions
  text[]
pg_foreign_table: ftrelid int8, ftserver int8, ftoptions text[]
pg_index: indexrelid int8, indrelid int8, indnatts int2, indnkeyatts int2, indisunique bool, indnullsnotdistinct bool,
  indisprimary bool, indisexclusion bool, indimmediate bool, indisclustered bool, indisvalid bool, indcheckxmin bool,
  indisready bool, indislive bool, indisreplident bool, indkey int2[], indcollation int8[], indclass int8[], indoption
  int2[], indexprs, indpred
pg_indexes: schemaname, tablename, indexname, tablespace, indexdef
pg_inherits: inhrelid int8, inhparent int8, inhseqno int4, inhdetachpending bool
pg_language: oid int8, lanname, lanowner int8, lanispl bool, lanpltrusted bool, lanplcallfoid int8, laninline int8,
  lanvalidator int8, lanacl text[]
pg_locks: locktype, database int8, relation int8, page int4, tuple int2, virtualxid, transactionid int8, classid int8,
  objid int8, objsubid int2, virtualtransaction, pid int4, mode, granted bool, fastpath bool, waitstart time
pg_matviews: schemaname, matviewname, matviewowner, tablespace, hasindexes bool, ispopulated bool, definition
pg_namespace: oid int8, nspname, nspowner int8, nspacl text[]
pg_opclass: oid int8, opcmethod int8, opcname, opcnamespace int8, opcowner int8, opcfamily int8, opcintype int8,
  opcdefault bool, opckeytype int8
pg_operator: oid int8, oprname, oprnamespace int8, oprowner int8, oprkind char, oprcanmerge bool, oprcanhash bool,
  oprleft int8, oprright int8, oprresult int8, oprcom int8, oprnegate int8, oprcode, oprrest, oprjoin
pg_opfamily: oid int8, opfmethod int8, opfname, opfnamespace int8, opfowner int8
pg_partitioned_table: partrelid int8, partstrat char, partnatts int2, partdefid int8, partattrs int2[], partclass
  int8[], partcollation int8[], partexprs
pg_policy: oid int8, polname, polrelid int8, polcmd char, polpermissive bool, polroles int8[], polqual, polwithcheck
pg_proc: oid int8, proname, pronamespace int8, proowner int8, prolang int8, procost float4, prorows float4,
  provariadic int8, prosupport, prokind char, prosecdef bool, proleakproof bool, proisstrict bool, proretset bool,
  provolatile char, proparallel char, pronargs int2, pronargdefaults int2, prorettype int8, proargtypes int8[],
  proallargtypes int8[], proargmodes text[], proargnames text[], proargdefaults, protrftypes int8[], prosrc, probin,
  prosqlbody, proconfig text[], proacl text[]
pg_publication: oid int8, pubname, pubowner int8, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool,
  pubtruncate bool, pubviaroot bool
pg_publication_namespace: oid int8, pnpubid int8, pnnspid int8
pg_publication_rel: oid int8, prpubid int8, prrelid int8, prqual, prattrs int2[]
pg_range: rngtypid int8, rngsubtype int8, rngmultitypid int8, rngcollation int8, rngsubopc int8, rngcanonical,
  rngsubdiff
pg_rewrite: oid int8, rulename, ev_class int8, ev_type char, ev_enabled char, is_instead bool, ev_qual, ev_action
pg_roles: rolname, rolsuper bool, rolinherit bool, rolcreaterole bool, rolcreatedb bool, rolcanlogin bool,
  rolreplication bool, rolconnlimit int4, rolpassword, rolvaliduntil time, rolbypassrls bool, rolconfig text[], oid
  int8
pg_sequence: seqrelid int8, seqtypid int8, seqstart int8, seqincrement int8, seqmax int8, seqmin int8, seqcache int8,
  seqcycle bool
pg_sequences: schemaname, sequencename, sequenceowner, data_type, start_value int8, min_value int8, max_value int8,
  increment_by int8, cycle bool, cache_size int8, last_value int8
pg_settings: name, setting, unit, category, short_desc, extra_desc, context, vartype, source, min_val, max_val,
  enumvals text[], boot_val, reset_val, sourcefile, sourceline int4, pending_restart bool
pg_shdescription: objoid int8, classoid int8, description
pg_stat_activity: datid int8, datname, pid int4, leader_pid int4, usesysid int8, usename, application_name,
  client_addr, client_hostname, client_port int4, backend_start time, xact_start time, query_start time, state_change
  time, wait_event_type, wait_event, state, backend_xid int8, backend_xmin int8, query_id int8, query, backend_type
pg_stat_user_tables: relid int8, schemaname, relname, seq_scan int8, seq_tup_read int8, idx_scan int8, idx_tup_fetch
  int8, n_tup_ins int8, n_tup_upd int8, n_tup_del int8, n_tup_hot_upd int8, n_live_tup int8, n_dead_tup int8,
  n_mod_since_analyze int8, n_ins_since_vacuum int8, last_vacuum time, last_autovacuum time, last_analyze time,
  last_autoanalyze time, vacuum_count int8, autovacuum_count int8, analyze_count int8, autoanalyze_count int8
pg_statistic_ext: oid int8, stxrelid int8, stxname, stxnamespace int8, stxowner int8, stxstattarget int4, stxkeys
  int2[], stxkind text[], stxexprs
pg_tables: schemaname, tablename, tableowner, tablespace, hasindexes bool, hasrules bool, hastriggers bool,
  rowsecurity bool
pg_tablespace: oid int8, spcname, spcowner int8, spcacl text[], spcoptions text[]
pg_trigger: oid int8, tgrelid int8, tgparentid int8, tgname, tgfoid int8, tgtype int2, tgenabled char, tgisinternal
  bool, tgconstrrelid int8, tgconstrindid int8, tgconstraint int8, tgdeferrable bool, tginitdeferred bool, tgnargs
  int2, tgattr int2[], tgargs, tgqual, tgoldtable, tgnewtable
pg_type: oid int8, typname, typnamespace int8, typowner int8, typlen int2, typbyval bool, typtype char, typcategory
  char, typispreferred bool, typisdefined bool, typdelim char, typrelid int8, typsubscript, typelem int8, typarray
  int8, typinput, typoutput, typreceive, typsend, typmodin, typmodout, typanalyze, typalign char, typstorage char,
  typnotnull bool, typbasetype int8, typtypmod int4, typndims int4, typcollation int8, typdefaultbin, typdefault,
  typacl text[]
pg_user: usename, usesysid int8, usecreatedb bool, usesuper bool, userepl bool, usebypassrls bool, passwd, valuntil
  time, useconfig text[]
pg_views: schemaname, viewname, viewowner, definition
information_schema.schemata: catalog_name, schema_name, schema_owner, default_character_set_catalog,
  default_character_set_schema, default_character_set_name, sql_path
information_schema.tables: table_catalog, table_schema, table_name, table_type, self_referencing_column_name,
  reference_generation, user_defined_type_catalog, user_defined_type_schema, user_defined_type_name,
  is_insertable_into, is_typed, commit_action
information_schema.columns: table_catalog, table_schema, table_name, column_name, ordinal_position int4,
  column_default, is_nullable, data_type, character_maximum_length int4, character_octet_length int4,
  numeric_precision int4, numeric_precision_radix int4, numeric_scale int4, datetime_precision int4, interval_type,
  interval_precision int4, character_set_catalog, character_set_schema, character_set_name, collation_catalog,
  collation_schema, collation_name, domain_catalog, domain_schema, domain_name, udt_catalog, udt_schema, udt_name,
  is_self_referencing, is_identity, identity_generation, is_generated, generation_expression, is_updatable
information_schema.views: table_catalog, table_schema, table_name, view_definition, check_option, is_updatable,
  is_insertable_into
information_schema.table_constraints: constraint_catalog, constraint_schema, constraint_name, table_catalog,
  table_schema, table_name, constraint_type, is_deferrable, initially_deferred, enforced
information_schema.key_column_usage: constraint_catalog, constraint_schema, constraint_name, table_catalog,
  table_schema, table_name, column_name, ordinal_position int4, position_in_unique_constraint int4
information_schema.referential_constraints: constraint_catalog, constraint_schema, constraint_name,
  unique_constraint_catalog, unique_constraint_schema, unique_constraint_name, match_option, update_rule, delete_rule
information_schema.character_sets: character_set_catalog, character_set_schema, character_set_name,
  character_repertoire, form_of_use, default_collate_catalog, default_collate_schema, default_collate_name
information_schema.sequences: sequence_catalog, sequence_schema, sequence_name, data_type, start_value, minimum_value,
  maximum_value, increment, cycle_option
information_schema.routines: specific_catalog, specific_schema, specific_name, routine_catalog, routine_schema,
  routine_name, routine_type, data_type
"""
