//! Runs tests of ordinary buckets once more, with a strict bucket `default`.

macro_rules! in_a_strict_bucket {
    ($($module:path => [$($test:ident),* $(,)?],)*) => {$($(
        #[test]
        fn $test() {
            use $module as tests;
            crate::cluster::with_strict_default(tests::$test);
        }
    )*)*};
}

in_a_strict_bucket! {
    crate::databases => [
        a_key_goes_to_another_name_with_its_time_to_live,
        a_database_is_emptied_and_the_others_keep_what_they_have,
    ],
    crate::elements => [
        a_large_sorted_set_is_paged_reversed_searched_and_summarised,
        a_retry_at_another_node_adds_nothing_and_a_condition_guards_a_new_key,
        edits_at_all_nodes_and_redis_increments_lose_no_update,
    ],
    crate::expiry => [every_type_gets_and_loses_an_expiry_and_keeps_its_value],
    crate::field_ttls => [
        fields_expire_at_all_nodes_and_the_last_one_takes_the_key,
        expired_fields_of_a_large_hash_are_removed_without_a_reader,
    ],
    crate::tracking => [a_cache_follows_every_kind_of_change_at_any_node],
    crate::transactions => [watch_ignores_a_command_that_changes_nothing],
    crate::guarantees::collections => [
        each_item_goes_to_one_of_the_clients_blocked_at_different_nodes,
        clients_blocked_at_one_node_are_served_in_order_from_their_first_key,
        lmove_neither_doubles_nor_loses_a_job,
    ],
    crate::guarantees::groups => [
        each_entry_goes_to_one_consumer_of_a_group,
        a_blocked_consumer_waits_for_its_own_group_until_that_is_gone,
    ],
    crate::guarantees::keyspace => [
        commands_over_all_keys_see_every_acknowledged_key,
        flushed_keys_of_all_types_stay_away_and_later_writes_begin_from_nothing,
    ],
    crate::guarantees::notifications => [
        each_write_sends_its_events_once_whichever_node_it_comes_to,
        expired_comes_once_for_keys_that_nobody_touches_and_not_for_extended_ones,
    ],
    crate::guarantees::scripts => [
        a_script_follows_a_long_chain_of_undeclared_keys,
        a_script_publishes_once_and_after_its_writes,
    ],
    crate::guarantees::transactions => [of_transactions_that_watch_the_same_keys_one_runs_whole],
    crate::guarantees::wait => [wait_counts_only_the_nodes_that_have_the_writes],
    crate::large_collections => [a_member_may_be_as_large_as_a_value],
    crate::lists => [
        items_are_pushed_read_and_popped_as_in_redis,
        items_are_found_changed_and_removed_in_the_middle_of_a_list,
        items_move_from_list_to_list,
    ],
    crate::queues => [
        waiting_has_an_end_and_transactions_do_not_wait,
        only_the_job_of_a_worker_that_is_gone_comes_back,
    ],
    crate::resp => [
        a_key_is_given_more_or_less_time_and_keeps_its_value_and_type,
        keys_are_found_by_going_from_node_to_node,
        what_one_door_writes_the_other_reads,
        a_pipeline_is_answered_in_order_and_sees_its_own_writes,
    ],
    crate::scripts => [scripts_run_as_one_command],
    crate::sort => [elements_are_sorted_by_themselves_and_by_what_other_keys_hold],
    crate::sorted_sets => [
        members_have_scores_that_clients_change,
        several_sorted_sets_become_one,
    ],
    crate::streams => [entries_are_added_read_and_removed_by_their_ids],
    crate::transactions => [
        commands_are_queued_and_answered_as_in_redis,
        a_watched_key_that_has_changed_calls_the_transaction_off,
        a_transaction_that_is_refused_has_applied_nothing,
        listings_and_flushes_see_the_changes_of_their_transaction,
    ],
    crate::types => [
        strings_behave_as_they_do_in_redis,
        hashes_and_sets_behave_as_they_do_in_redis,
        clients_add_to_numbers,
        a_key_expires_exactly_when_its_client_says,
    ],
    crate::waiting => [a_redis_client_that_changes_a_collection_ends_the_wait],
}
