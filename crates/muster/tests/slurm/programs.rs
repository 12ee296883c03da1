//! Runs the recipe's programs without a cluster. Their folders are in a temporary one, and scripts stand in for Slurm and `mariadb`.

use muster_testkit::scenarios;

scenarios! {
    "programs.scenarios.md":
    a_folder_that_is_moved_in_gets_the_whole_time,
    the_first_cleaning_recognizes_a_moved_folder_by_its_dates,
    a_folder_that_is_moved_out_during_the_search_is_left,
    files_get_the_whole_time_on_another_disk_and_after_an_outage,
    nothing_is_deleted_unless_jobs_and_reads_are_known,
    homes_and_other_shared_folders_within_scratch_are_not_cleaned,
    the_plan_asks_about_a_quota_that_is_or_may_be_exceeded,
    only_a_job_whose_client_was_seen_before_the_boot_is_cancelled,
    a_takeover_continues_only_after_a_dump,
    the_command_mail_gets_only_addresses,
}
