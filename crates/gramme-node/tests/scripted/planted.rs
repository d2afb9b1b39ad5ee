//! Checks that the scripted tests can fail: each planted fault must fail the test that is meant to find it. A fault is global to the
//! process, so each runs in its own.

use gramme_core::planted::{Bug, named, plant};
use std::process::Command;

/// The environment variable that names the fault for a child process.
const PLANT: &str = "GRAMME_PLANT";

/// Faults, each with a test that must fail when it is planted.
const FOUND_BY: &[(Bug, &str)] = &[
    (
        Bug::SilenceIgnored,
        "silence::a_frozen_home_costs_the_first_readers_one_bounded_wait_and_those_after_them_none",
    ),
    (Bug::BufferedHint, "conditions::the_places_of_silent_homes_are_asked_for_durable_hints"),
    (Bug::ConditionLocal, "conditions::a_condition_is_held_against_what_the_other_homes_hold"),
    (Bug::RepairStorm, "gets::a_hundred_reads_of_a_settled_key_cause_no_write"),
    (Bug::PreferredIgnored, "puts::a_put_at_a_node_that_is_no_home_goes_to_the_home_that_answered_the_read"),
    (Bug::SessionJoinedEarly, "exchange::a_session_that_breaks_keeps_its_records_and_claims_nothing"),
    (Bug::RestoredTrusted, REFILLED),
    (Bug::LostHomeServed, "ring::lost::a_lost_node_cannot_pull"),
    (Bug::TombstoneRemovedEarly, "reclaim::a_feed_keeps_its_tombstones_until_the_node_needs_their_memory"),
    (
        Bug::TombstoneRemovedEarly,
        "reclaim::a_node_that_is_short_of_memory_keeps_a_tombstone_while_changes_can_be_resent",
    ),
    (
        Bug::SuspectHomeUnread,
        "restores::a_tombstone_that_another_home_has_reclaimed_does_not_hide_a_restored_value",
    ),
    (Bug::RefilledByOne, REFILLED),
    (
        Bug::RefillNotPurged,
        "exchange::refill::a_refill_drops_what_a_member_has_reclaimed_and_keeps_what_it_cannot_know",
    ),
    (
        Bug::LateWhileFilling,
        "exchange::refill::what_is_late_for_a_member_is_not_taken_while_that_refills_a_home",
    ),
    (
        Bug::HintDroppedAfterOne,
        "handoff::hints_are_offered_at_once_when_their_home_is_back_and_destroyed_once_every_home_has_them",
    ),
    (
        Bug::HintClockKept,
        "handoff::the_next_hint_after_a_destruction_opens_a_store_with_an_incarnation_and_a_clock_of_its_own",
    ),
    (Bug::FallbackMintsFromClock, "hints::each_life_of_a_hint_store_mints_under_an_incarnation_of_its_own"),
    (Bug::HintReplacesHint, "hints::a_second_hint_for_a_key_joins_the_first"),
    (Bug::AuditComparesOnce, "trees::what_was_only_on_its_way_is_no_difference"),
    (Bug::AuditSpreadsCorrupt, "trees::a_corrupt_record_is_not_spread_and_holds_up_nothing"),
    (Bug::HintForOverloaded, "hints::a_home_that_is_overloaded_gets_no_hint_once_enough_have_the_put"),
    (Bug::CloseNotFrozen, "closing::a_node_that_keeps_nothing_of_a_partition_promises_durably_all_the_same"),
    (Bug::CloseWithoutHints, "closing::while_a_node_is_silent_nothing_is_closed_and_the_status_names_it"),
    (Bug::CloseWithoutLastHome, "closing::a_tombstone_that_waits_under_a_hole_goes_once_that_is_closed"),
    (
        Bug::OwnClockTrusted,
        "clocks::a_node_whose_clock_is_a_day_ahead_stamps_by_what_the_others_say_also_once_it_is_set_right",
    ),
    (
        Bug::PauseUnseen,
        "clocks::a_node_that_hears_from_a_peer_that_its_clocks_stood_still_refuses_what_waited",
    ),
    (Bug::SlewedClockLate, "clocks::a_clock_that_is_corrected_slowly_makes_no_request_late"),
    (Bug::VoidSiblingCut, "closing::a_state_that_bears_a_void_write_is_refused_whole"),
    (
        Bug::AcceptorAnswersBeforeSync,
        "ring::commits::a_member_votes_once_its_vote_is_durable_and_remembers_it",
    ),
    (Bug::StampNotPassed, "rounds::a_new_primary_stamps_later_than_the_members_that_accept_its_term"),
    (Bug::YieldUndrained, "rounds::a_primary_accepts_the_next_term_only_once_its_locks_have_ended"),
    (Bug::SkippedNotTold, "rounds::a_member_that_returns_hears_of_the_terms_that_were_served_without_it"),
    (Bug::DoorCopyOfAnother, "coalescing::each_key_is_compared_with_the_copy_of_its_own_door"),
    (Bug::SuccessOfAnother, "coalescing::a_change_without_a_quorum_fails_only_its_own_command"),
    (Bug::BatchUnsynced, "batches::a_batch_is_not_acknowledged_before_the_primary_has_synced_it"),
    (
        Bug::BatchAckedInPart,
        "batches::a_home_replies_to_a_batch_once_it_has_synced_all_records_also_those_that_it_had_to_join",
    ),
    (Bug::UnansweredSetRepeated, "sets::an_unanswered_set_runs_again_only_if_it_has_not_taken_effect"),
    (Bug::DoorCopyUnsynced, "sets::a_door_counts_its_own_copy_only_once_that_is_durable"),
    (
        Bug::DoorCopyUncompared,
        "grants::a_primary_reads_from_a_quorum_if_it_lacks_the_latest_write_of_the_door",
    ),
    (
        Bug::StalledReadAwaited,
        "grants::a_primary_whose_disk_stalls_during_a_read_sends_the_round_to_the_next_home",
    ),
    (Bug::CheckSkipped, "grants::only_the_copy_of_a_door_that_is_a_home_saves_the_check"),
    (Bug::ReadUnsynced, "grants::a_value_that_a_slow_primary_has_not_synced_is_shown_once_another_home_has"),
    (Bug::LaggingHomeServes, "feed::a_home_serves_no_page_until_it_has_what_the_consumer_was_shown"),
    (Bug::ListingOfQuorum, "lists::after_a_return_two_stale_homes_do_not_hide_the_keys_of_the_third"),
    (
        Bug::NotRetransmitted,
        "failover::a_run_that_a_broken_link_has_swallowed_is_retransmitted_through_a_relay",
    ),
    (Bug::LossOnHearsay, "failover::a_member_that_still_hears_the_primary_accepts_no_term_without_it"),
    (Bug::ReplyUnfenced, "failover::a_home_tells_a_deposed_primary_with_every_reply_until_it_has_resigned"),
    (Bug::DeposedSucceeds, "failover::a_deposed_primary_reports_no_success_although_a_quorum_has_its_write"),
    (Bug::SeriesContinued, "failover::a_primary_starts_a_new_series_of_ids_once_another_may_have_used_one"),
    (Bug::RefusalOutvoted, "failover::a_door_finishes_a_proposal_or_resends_its_run_as_the_voters_decide"),
    (
        Bug::WithdrawnAlone,
        "failover::an_executor_gives_a_run_back_only_once_a_voter_has_refused_its_proposal",
    ),
    (Bug::RefusalOfAnother, "failover::the_refusal_of_one_ticket_frees_no_other_claim_and_bars_its_own"),
    (
        Bug::CommitNotFenced,
        "fences::a_change_without_its_lock_is_stored_only_if_nobody_has_written_the_key_since",
    ),
    (
        Bug::AdditionRepeated,
        "fences::a_resent_increment_counts_once_when_the_copy_of_the_lost_primary_arrives",
    ),
    (Bug::FailedPopNotPutBack, "deliveries::a_pop_that_is_stored_but_fails_is_put_back"),
    (Bug::FenceLockFirst, "fences::a_change_that_waits_for_a_lock_does_not_keep_its_holder_from_passing"),
    (
        Bug::SlowBatchAwaited,
        "grants::a_value_that_a_slow_primary_has_not_synced_is_shown_once_another_home_has",
    ),
    (Bug::RelayedPauseTrusted, "clocks::a_relayed_message_from_an_earlier_process_of_a_peer_is_no_pause"),
    (
        Bug::FencedFallbackDropped,
        "ring::a_new_home_that_refused_a_hint_for_its_old_layout_is_asked_again_as_a_home",
    ),
    (Bug::TimeoutsMeasured, "overload::requests_give_up_their_slots_as_soon_after_others_have_timed_out"),
    (
        Bug::ClosedBucketTakesSlots,
        "strict::thousands_of_clients_that_wait_for_a_strict_bucket_delay_no_other_bucket",
    ),
    (Bug::OpeningOverlooked, "strict::a_recovery_is_refused_while_a_replica_is_still_being_opened"),
    (Bug::RepairAwaitsRefill, "disks::a_damaged_row_is_repaired_while_a_home_refills_if_another_is_complete"),
    (
        Bug::BaseWithoutIdTrusted,
        "fences::a_resent_increment_is_refused_if_its_base_lacks_the_earlier_changes_of_its_series",
    ),
    (Bug::FormerHomeHidden, "ring::moves::a_former_home_that_keeps_hints_too_shows_both"),
    (Bug::StampAtHome, "rounds::a_change_has_the_stamp_of_its_round_however_late_it_is_stored"),
    (Bug::OverwrittenSetForgotten, "sets::a_home_recalls_a_set_that_another_has_overwritten"),
    (Bug::PromiseInMemory, "ledgers::homes::a_home_keeps_its_promise_and_its_entries_over_a_restart"),
    (Bug::ReferenceAccepted, "ledgers::large::a_home_accepts_no_reference_to_an_entry_that_it_lacks"),
    (Bug::StepAppendedTwice, "ledgers::large::a_repeated_step_appends_nothing"),
    (Bug::LedgerUnsynced, "ledgers::homes::a_home_replies_only_after_its_sync"),
    (Bug::TermsWithoutLayout, "ledgers::homes::a_term_of_a_newer_layout_fences_a_higher_number"),
    (Bug::BasesUnchecked, "ledgers::homes::a_home_accepts_an_entry_only_with_the_writes_that_it_has_read"),
    (Bug::OneHomeChooses, "ledgers::primaries::a_change_enters_the_record_only_once_all_entries_are_chosen"),
    (
        Bug::AdoptOldEntries,
        "ledgers::primaries::a_new_primary_voids_the_entries_that_a_later_term_has_left_out",
    ),
    (
        Bug::DenyInAnyTerm,
        "ledgers::primaries::a_primary_denies_an_entry_only_in_a_confirmed_term_and_then_never_accepts_it",
    ),
    (
        Bug::DenyAndKeepLocks,
        "ledgers::primaries::a_primary_denies_an_entry_only_in_a_confirmed_term_and_then_never_accepts_it",
    ),
    (Bug::AnyGrant, "ledgers::primaries::an_entry_needs_the_very_grant_that_its_round_has_read"),
    (
        Bug::ForgottenIsMissing,
        "ledgers::primaries::a_late_question_does_not_take_a_removed_entry_for_a_missing_one",
    ),
    (Bug::HeldKeyGranted, "ledgers::primaries::an_entry_holds_its_key_until_it_is_decided"),
    (
        Bug::UnsettledKeyWritten,
        "ledgers::primaries::a_write_without_an_entry_waits_until_a_majority_knows_that_the_last_entry_is_applied",
    ),
    (
        Bug::AdoptedStoredAgain,
        "ledgers::primaries::a_new_primary_applies_an_adopted_entry_once_and_before_any_grant",
    ),
    (
        Bug::ReadsUnconfirmed,
        "ledgers::reads::a_read_of_several_keys_needs_its_locks_and_their_terms_to_have_lasted",
    ),
    (Bug::OrphansUnreported, "orphans::a_primary_reports_the_locks_of_a_lost_executor"),
    (Bug::HoldersIgnored, "safe::a_read_waits_for_a_fallback_that_has_a_write_which_the_homes_lack"),
    (Bug::CopyOnlyInMemory, "deliveries::the_copy_of_a_silent_door_survives_a_restart_of_its_keeper"),
    (Bug::ClaimedBeforeKept, "deliveries::a_pop_waits_for_its_keeper_and_is_put_back_even_at_a_full_door"),
    (Bug::PeerCapacityIgnored, "refusals::every_limit_refuses_a_whole_transaction_before_its_commit"),
    (
        Bug::DoorNotAwaited,
        "grants::a_primary_grants_nothing_for_a_returned_door_until_it_reaches_the_door_itself",
    ),
    (Bug::StalePrimaryConfirmed, "eviction::a_home_confirms_no_copy_of_a_primary_that_has_yet_to_purge"),
    (
        Bug::ExpiryNotWritten,
        "strict::a_read_deletes_an_expired_value_so_that_no_slower_clock_can_show_it_again",
    ),
    (Bug::AgeRenewed, "rounds::a_wounded_round_begins_again_with_its_old_age"),
    (Bug::ExpiredSinceRun, "rounds::a_script_runs_again_if_a_value_expires_while_it_waits_for_another_lock"),
    (
        Bug::OverwrittenTrusted,
        "regions::an_overwritten_write_counts_as_seen_only_once_the_home_has_the_record_that_replaced_it",
    ),
];

const REFILLED: &str = "exchange::refill::a_home_of_which_others_remember_more_begins_a_new_generation_and_is_refilled_by_all_of_them";

/// Plants the fault that the environment names, if any.
pub fn plant_what_is_asked_for() {
    plant(std::env::var(PLANT).ok().and_then(|name| named(&name)));
}

#[test]
fn every_planted_fault_is_found_by_its_story() {
    let this = std::env::current_exe().unwrap();
    for (bug, story) in FOUND_BY {
        let run = |planted: &str| {
            let mut command = Command::new(&this);
            let output = command.args(["--exact", story]).env(PLANT, planted).output().unwrap();
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        assert!(run("").contains("1 passed"), "{story} holds");
        assert!(run(&format!("{bug:?}")).contains("1 failed"), "{story} must not hold with {bug:?}");
    }
}
