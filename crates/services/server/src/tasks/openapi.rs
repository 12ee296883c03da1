//! Describes the routes of tasks, schedules and workers.

use muster_api::Permission::{Operate, Read, Work};
use muster_task::{
    Attach, Attached, CancelRequest, Exchange, ForecastView, ItemPage, LogEvent, OutputChunk, Progress, QueueStats,
    Reply, RerunRequest, RerunResult, RunView, ScheduleRequest, ScheduleView, Stream, TaskPage, TaskSpec, TaskView,
    Tasks, WorkerView,
};
use serde_json::json;

use super::logs::{LogsQuery, OutputQuery};
use super::read::{AttemptsQuery, ForecastQuery, ItemsQuery, ListQuery, RunsQuery, WaitQuery};
use crate::Description;

const REDACTED: &str = "Arguments, values of variables and output are redacted without the permission `operate`.";
const SHORT_FORMS: &str = "The body may also have fields with the names and values of the options of the command, \
                           such as `\"memory\": \"2G\"`.";
const ONE_TASK: &str = "`5`, or `last` for the newest";

pub fn describe(api: &mut Description) {
    describe_reading(api);
    describe_changes(api);
    describe_workers(api);
}

fn describe_reading(api: &mut Description) {
    api.add("GET /api/v1/tasks", "listTasks", "Tasks, the newest first")
        .needs(Read)
        .note(REDACTED)
        .query::<ListQuery>()
        .returns::<TaskPage>(200);
    api.add("GET /api/v1/tasks/{ids}", "showTask", "One task")
        .needs(Read)
        .note(REDACTED)
        .part::<String>("ids", ONE_TASK)
        .returns::<TaskView>(200);
    api.add("GET /api/v1/tasks/{ids}/progress", "taskProgress", "The progress of tasks")
        .needs(Read)
        .part::<String>("ids", "`5`, `1,3,5-8` or `last`")
        .query::<WaitQuery>()
        .returns::<Progress>(200);
    api.add("GET /api/v1/tasks/{ids}/runs", "taskRuns", "The last run of each item that has started")
        .needs(Read)
        .note(REDACTED)
        .part::<String>("ids", ONE_TASK)
        .query::<RunsQuery>()
        .returns::<Vec<RunView>>(200);
    api.add("GET /api/v1/tasks/{ids}/items", "taskItems", "The items of an array, with their values and outcomes")
        .needs(Read)
        .note(REDACTED)
        .part::<String>("ids", ONE_TASK)
        .query::<ItemsQuery>()
        .returns::<ItemPage>(200);
    api.add("GET /api/v1/tasks/{ids}/attempts", "taskAttempts", "Up to twenty attempts of an item before its last run")
        .needs(Read)
        .note(REDACTED)
        .part::<String>("ids", ONE_TASK)
        .query::<AttemptsQuery>()
        .returns::<Vec<RunView>>(200);
    api.add("GET /api/v1/tasks/{ids}/output/{stream}", "taskOutput", "The complete output of an item's last run")
        .needs(Operate)
        .part::<String>("ids", ONE_TASK)
        .part::<Stream>("stream", "The stream")
        .query::<OutputQuery>()
        .returns_schema(200, "application/octet-stream", json!({ "type": "string", "format": "binary" }));
    api.add("GET /api/v1/tasks/{ids}/logs", "taskLogs", "Streams the output: as lines, or as server-sent events")
        .needs(Operate)
        .part::<String>("ids", ONE_TASK)
        .query::<LogsQuery>()
        .returns_as::<LogEvent>(200, "application/x-ndjson")
        .returns_as::<LogEvent>(200, "text/event-stream");
    api.add("GET /api/v1/queues", "listQueues", "Numbers of waiting and running tasks")
        .needs(Read)
        .returns::<Vec<QueueStats>>(200);
    api.add("GET /api/v1/forecast", "forecast", "Estimates when all queued tasks will be finished")
        .needs(Read)
        .query::<ForecastQuery>()
        .returns::<ForecastView>(200);
    api.add("GET /api/v1/schedules", "listSchedules", "The schedules of recurring tasks")
        .needs(Read)
        .note(REDACTED)
        .returns::<Vec<ScheduleView>>(200);
}

fn describe_changes(api: &mut Description) {
    let task = api.inputs().subschema_for::<TaskSpec>();
    api.add("POST /api/v1/tasks", "submitTasks", "Submits tasks: all are on disk before the response, or none")
        .needs(Operate)
        .note(SHORT_FORMS)
        .idempotency_key(
            "A repeated request with this key returns the tasks of the first; other tasks are refused (422)",
        )
        .takes_as("application/json", json!({ "oneOf": [task, { "type": "array", "items": task }] }))
        .takes_as("application/x-ndjson", json!({ "type": "string", "description": "One task on each line" }))
        .returns::<Tasks>(201);
    api.add("POST /api/v1/tasks/cancel", "cancelTasks", "Cancels tasks, and returns those that had not ended")
        .needs(Operate)
        .takes::<CancelRequest>()
        .returns::<Tasks>(200);
    api.add("POST /api/v1/tasks/rerun", "rerunTasks", "Runs tasks again, and returns them")
        .needs(Operate)
        .note(SHORT_FORMS)
        .idempotency_key("A repeated request for a copy with this key returns the first copy")
        .takes::<RerunRequest>()
        .returns::<RerunResult>(200);
    api.add("POST /api/v1/tasks/forget", "forgetTasks", "Removes results before they expire")
        .needs(Operate)
        .takes::<Tasks>()
        .returns::<Tasks>(200);
    api.add("POST /api/v1/schedules/{name}", "putSchedule", "Adds a schedule, or replaces it")
        .needs(Operate)
        .part::<String>("name", "The schedule")
        .takes::<ScheduleRequest>()
        .returns::<ScheduleView>(200);
    api.add("DELETE /api/v1/schedules/{name}", "removeSchedule", "Removes a schedule, and returns it")
        .needs(Operate)
        .part::<String>("name", "The schedule")
        .returns::<ScheduleView>(200);
}

fn describe_workers(api: &mut Description) {
    api.add("GET /api/v1/workers", "listWorkers", "The attached workers").needs(Read).returns::<Vec<WorkerView>>(200);
    api.add("POST /api/v1/workers", "attachWorker", "Attaches a worker")
        .needs(Work)
        .takes::<Attach>()
        .returns::<Attached>(201);
    api.add("POST /api/v1/workers/{id}/exchange", "exchangeRuns", "Reports finished runs, and receives new ones")
        .needs(Work)
        .note("After 410, the lease has expired: the worker must stop all runs and attach again.")
        .part::<u64>("id", "The worker")
        .takes::<Exchange>()
        .returns::<Reply>(200);
    api.add("POST /api/v1/workers/{id}/output", "storeOutput", "Stores output of running tasks")
        .needs(Work)
        .part::<u64>("id", "The worker")
        .takes::<Vec<OutputChunk>>()
        .returns_nothing(204);
}
