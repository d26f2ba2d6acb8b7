"""The settings of Patroni and PostgreSQL that a test may take over from a user's real cluster.

Each is a number, a switch or a word, and only affects the nodes of the run. None names a program, a library,
a file or a server. Check that before you add one, because Patroni runs the programs that its settings name.
"""

from typing import Final


def _names(text: str) -> frozenset[str]:
    return frozenset(text.split())


OF_CLUSTER: Final = _names("""
    ttl loop_wait retry_timeout pause failsafe_mode check_timeline max_timelines_history member_slots_ttl
    maximum_lag_on_failover maximum_lag_on_syncnode
    primary_start_timeout primary_stop_timeout master_start_timeout master_stop_timeout
    synchronous_mode synchronous_mode_strict synchronous_node_count
""")
OF_POSTGRESQL: Final = _names("""
    use_pg_rewind use_slots pg_ctl_timeout
    remove_data_directory_on_rewind_failure remove_data_directory_on_diverged_timelines
""")
"""Those in the section `postgresql`."""

_DURABILITY: Final = _names("""
    fsync synchronous_commit full_page_writes commit_delay commit_siblings data_sync_retry restart_after_crash
    exit_on_error recovery_init_sync_method recovery_prefetch max_wal_size min_wal_size archive_timeout
    checkpoint_completion_target checkpoint_flush_after checkpoint_timeout checkpoint_warning
    wal_buffers wal_compression wal_decode_buffer_size wal_init_zero wal_level wal_log_hints wal_recycle
    wal_skip_threshold wal_sync_method wal_writer_delay wal_writer_flush_after summarize_wal
    backend_flush_after bgwriter_delay bgwriter_flush_after bgwriter_lru_maxpages bgwriter_lru_multiplier
""")
_REPLICATION: Final = _names("""
    synchronous_standby_names hot_standby hot_standby_feedback track_commit_timestamp vacuum_defer_cleanup_age
    max_replication_slots max_slot_wal_keep_size idle_replication_slot_timeout sync_replication_slots
    max_wal_senders wal_keep_segments wal_keep_size wal_sender_timeout wal_retrieve_retry_interval
    wal_receiver_create_temp_slot wal_receiver_status_interval wal_receiver_timeout recovery_min_apply_delay
    max_standby_archive_delay max_standby_streaming_delay
    max_logical_replication_workers max_sync_workers_per_subscription
""")
_SESSIONS: Final = _names("""
    max_connections reserved_connections superuser_reserved_connections authentication_timeout
    password_encryption client_connection_check_interval tcp_keepalives_count tcp_keepalives_idle
    tcp_keepalives_interval tcp_user_timeout statement_timeout transaction_timeout lock_timeout
    deadlock_timeout idle_in_transaction_session_timeout idle_session_timeout datestyle timezone
    default_transaction_deferrable default_transaction_isolation default_transaction_read_only
    max_locks_per_transaction max_pred_locks_per_page max_pred_locks_per_relation
    max_pred_locks_per_transaction max_prepared_transactions default_toast_compression
""")
_RESOURCES: Final = _names("""
    shared_buffers huge_pages temp_buffers work_mem maintenance_work_mem logical_decoding_work_mem
    hash_mem_multiplier max_stack_depth temp_file_limit max_files_per_process effective_io_concurrency
    maintenance_io_concurrency max_worker_processes max_parallel_workers max_parallel_workers_per_gather
    max_parallel_maintenance_workers effective_cache_size random_page_cost seq_page_cost cpu_tuple_cost
    cpu_index_tuple_cost cpu_operator_cost default_statistics_target jit plan_cache_mode
""")
_VACUUM: Final = _names("""
    autovacuum autovacuum_max_workers autovacuum_naptime autovacuum_work_mem autovacuum_freeze_max_age
    autovacuum_analyze_scale_factor autovacuum_analyze_threshold autovacuum_multixact_freeze_max_age
    autovacuum_vacuum_cost_delay autovacuum_vacuum_cost_limit autovacuum_vacuum_insert_scale_factor
    autovacuum_vacuum_insert_threshold autovacuum_vacuum_scale_factor autovacuum_vacuum_threshold
    vacuum_cost_delay vacuum_cost_limit vacuum_freeze_min_age vacuum_freeze_table_age old_snapshot_threshold
""")
_LOGGING: Final = _names("""
    log_autovacuum_min_duration log_checkpoints log_connections log_disconnections log_duration
    log_error_verbosity log_line_prefix log_lock_waits log_min_duration_statement log_min_error_statement
    log_min_messages log_recovery_conflict_waits log_replication_commands log_statement log_temp_files
    log_timezone track_activities track_activity_query_size track_counts track_functions track_io_timing
    track_wal_io_timing
""")
PARAMETERS: Final = _DURABILITY | _REPLICATION | _SESSIONS | _RESOURCES | _VACUUM | _LOGGING
"""Those in the section `postgresql.parameters`, in lowercase."""
