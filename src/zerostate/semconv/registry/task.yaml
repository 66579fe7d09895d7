# The task lifecycle: queueing, transfers and the result.
file_format: definition/2

attributes:
  - key: task.candidates
    type: int
    brief: The number of guild members that meet the task's requirements.
    stability: development
    examples: [3]
    annotations: {sensitivity: guild, constant: TASK_CANDIDATES}
  - key: task.bids
    type: int
    brief: >-
      The number of bids within the task's terms. A sole candidate's bid is the price with
      which it joined.
    stability: development
    examples: [2]
    annotations: {sensitivity: guild, constant: TASK_BIDS}
  - key: task.asked
    type: int
    brief: The number of bidders that were offered the task until one accepted or none remained.
    stability: development
    examples: [1]
    annotations: {sensitivity: guild, constant: TASK_ASKED}
  - key: task.queue.ahead
    type: int
    brief: The number of the requester's tasks that were queued ahead of this one.
    stability: development
    examples: [4]
    annotations: {sensitivity: guild, constant: QUEUE_AHEAD}
  - key: task.queue.reason
    type: string
    brief: >-
      Why the task was queued: `earlier_tasks`, or the error code of the first rejection.
    stability: development
    examples: [earlier_tasks, executor_busy]
    annotations: {sensitivity: guild, constant: QUEUE_REASON}
  - key: task.queue.message
    type: string
    brief: The latest reason why the task has no executor, in human-readable form.
    stability: development
    examples: ["all eligible executors are busy (2 for this task)"]
    annotations: {sensitivity: guild, constant: QUEUE_MESSAGE}
  - key: task.transfer.size
    type: int
    brief: The size of the transferred payload, in bytes.
    stability: development
    examples: [46173]
    annotations: {sensitivity: guild, constant: TRANSFER_SIZE}
  - key: task.transfer.cached
    type: int
    brief: The size of the module and files that the executor had cached, in bytes.
    stability: development
    examples: [2800000]
    annotations: {sensitivity: guild, constant: TRANSFER_CACHED}
  - key: task.executor
    type: string
    brief: The peer id of the last executor that the task was offered to.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: TASK_EXECUTOR}
  - key: task.price
    type: int
    brief: The amount due for the task's verified receipt, in minor units.
    stability: development
    examples: [1575]
    annotations: {sensitivity: guild, constant: TASK_PRICE}
  - key: price.base
    type: int
    brief: The fixed part of a task's price, in minor units.
    stability: development
    examples: [1000]
    annotations: {sensitivity: guild, constant: PRICE_BASE}
  - key: price.per_gigafuel
    type: int
    brief: The price of a billion units of fuel, in minor units.
    stability: development
    examples: [1000000]
    annotations: {sensitivity: guild, constant: PRICE_PER_GIGAFUEL}
  - key: price.for_fuel
    type: int
    brief: The charge for the receipt's fuel, in minor units, before the cap on the price applies.
    stability: development
    examples: [575]
    annotations: {sensitivity: guild, constant: PRICE_FOR_FUEL}
  - key: task.is_budget_limited
    type: boolean
    brief: Whether the job's budget lowered the task's fuel limit.
    stability: development
    annotations: {sensitivity: guild, constant: TASK_IS_BUDGET_LIMITED}
  - key: task.rerun.cost
    type: int
    brief: The amount due to other executors for spot checks of the task, in minor units.
    stability: development
    examples: [1575]
    annotations: {sensitivity: guild, constant: RERUN_COST}
  - key: task.rerun.of
    type: string
    brief: The id of the task whose result this task checks.
    stability: development
    examples: ["task-5b8aa5a2d2c872e8321cf37308d69df2"]
    annotations: {sensitivity: guild, constant: RERUN_OF}
  - key: task.unreproduced
    type: string
    brief: The ids of the executors whose result or failure for the task's input was not reproduced, separated by spaces.
    stability: development
    examples: ["12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA"]
    annotations: {sensitivity: guild, constant: TASK_UNREPRODUCED}
  - key: task.label
    type: string
    brief: The name of the task's input in its job. All attempts have the same label.
    stability: development
    examples: [part-007.csv]
    annotations: {sensitivity: guild, constant: TASK_LABEL}
  - key: task.attempt
    type: int
    brief: The number of the attempt at this input, starting at 1.
    stability: development
    examples: [1]
    annotations: {sensitivity: guild, constant: TASK_ATTEMPT}
  - key: job.id
    type: string
    brief: The job id, which a resumed job retains.
    stability: development
    examples: [job-8f14e45fceea467a9575d2f5e4a1b3c7]
    annotations: {sensitivity: guild, constant: JOB_ID}
  - key: job.name
    type: string
    brief: The file name of the job's module or script.
    stability: development
    examples: [csv_totals.wasm]
    annotations: {sensitivity: guild, constant: JOB_NAME}
  - key: job.inputs
    type: int
    brief: The number of the job's inputs, including those of earlier runs.
    stability: development
    examples: [100]
    annotations: {sensitivity: guild, constant: JOB_INPUTS}
  - key: job.budget
    type: int
    brief: The limit on the job's cost, in minor units.
    stability: development
    examples: [50000000]
    annotations: {sensitivity: guild, constant: JOB_BUDGET}
  - key: job.completed
    type: int
    brief: The number of inputs that have an output, including those of earlier runs.
    stability: development
    examples: [99]
    annotations: {sensitivity: guild, constant: JOB_COMPLETED}
  - key: job.failed
    type: int
    brief: The number of inputs whose last attempt in this run failed.
    stability: development
    examples: [1]
    annotations: {sensitivity: guild, constant: JOB_FAILED}
  - key: job.suspect_outputs
    type: int
    brief: The number of unchecked outputs of executors that failed a spot check.
    stability: development
    examples: [4]
    annotations: {sensitivity: guild, constant: JOB_SUSPECT_OUTPUTS}
  - key: job.suspects
    type: string
    brief: The executors of the suspect outputs, separated by spaces.
    stability: development
    examples: ["12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"]
    annotations: {sensitivity: guild, constant: JOB_SUSPECTS}
  - key: job.cost
    type: int
    brief: The total price of the job's tasks, including earlier runs, in minor units.
    stability: development
    examples: [157500]
    annotations: {sensitivity: guild, constant: JOB_COST}

events:
  - name: task.declined
    brief: A bidder did not accept the task. The next best bidder, if any, is tried.
    note: Recorded on `task.run`.
    stability: development
    annotations: {constant: EVENT_TASK_DECLINED}
    attributes:
      - {ref: peer.id, brief: The bidder., requirement_level: required}
      - ref: error.type
        brief: The error code of the rejection or timeout.
        requirement_level: required

spans:
  - type: task.run
    name: {note: task.run}
    kind: internal
    brief: Run a task, from guild formation to payment
    note: The root of the task's trace, unless it is part of a job or a call, or continues its caller's trace.
    stability: development
    annotations: {constant: TASK_RUN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required, sampling_relevant: true}
      - ref: manifest.name
        requirement_level: {conditionally_required: The task's files were read.}
      - ref: task.candidates
        requirement_level: {conditionally_required: A guild has formed.}
      - ref: task.bids
        requirement_level: {conditionally_required: Bids were compared.}
      - ref: task.asked
        requirement_level: {conditionally_required: The task was offered to a bidder.}
      - ref: task.executor
        requirement_level: {conditionally_required: The task was offered to a bidder.}
      - ref: task.price
        requirement_level: {conditionally_required: A receipt was verified.}
      - ref: task.rerun.cost
        requirement_level: {conditionally_required: Another executor checked the result.}
      - ref: task.rerun.of
        requirement_level: {conditionally_required: The task is a spot check.}
      - ref: task.unreproduced
        requirement_level: {conditionally_required: A spot check or another executor had a different result.}
      - ref: job.id
        requirement_level: {conditionally_required: The task is part of a job.}
      - ref: task.attempt
        requirement_level: {conditionally_required: The task is part of a job.}
      - ref: task.is_budget_limited
        requirement_level: {conditionally_required: It is true.}
      - ref: task.label
        requirement_level: {conditionally_required: The task's input has a name.}
      - ref: guild.id
        requirement_level: {conditionally_required: The guild's formation was not traced.}
      - ref_group: zerostate.outcome
  - type: job.run
    name: {note: job.run}
    kind: internal
    brief: Run one module over many inputs
    note: >-
      The parent of one `task.run` per attempt. The span of a resumed job is a child of its
      first `job.run`. Its first heartbeat is sent when it starts.
    stability: development
    annotations: {constant: JOB_RUN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: job.id, requirement_level: required, sampling_relevant: true}
      - {ref: job.name, requirement_level: required}
      - {ref: job.inputs, requirement_level: {conditionally_required: The number is known.}}
      - {ref: job.budget, requirement_level: {conditionally_required: The job has a budget.}}
      - {ref: job.completed, requirement_level: {conditionally_required: The client ended the run.}}
      - {ref: job.failed, requirement_level: {conditionally_required: The client ended the run.}}
      - {ref: job.suspect_outputs, requirement_level: {conditionally_required: The run ended with any.}}
      - {ref: job.suspects, requirement_level: {conditionally_required: The run ended with any.}}
      - {ref: job.cost, requirement_level: {conditionally_required: The client ended the run.}}
      - ref_group: zerostate.outcome
  - type: task.call
    name: {note: task.call}
    kind: internal
    brief: Run a task of the Python client, with its retries
    note: >-
      The parent of one `task.run` per attempt of `Client.submit`. It has the outcome that the
      caller received.
    stability: development
    annotations: {constant: TASK_CALL}
    entity_associations: [zerostate.peer]
    attributes:
      - ref_group: zerostate.outcome
  - type: task.result
    name: {note: task.result}
    kind: internal
    brief: Wait for the executor's result
    stability: development
    annotations: {constant: TASK_RESULT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required, sampling_relevant: true}
      - {ref: peer.id, brief: The executor., requirement_level: required, sampling_relevant: true}
      - {ref: peer.name, requirement_level: recommended}
      - ref: receipt.sha256
        requirement_level: {conditionally_required: The result has a receipt.}
      - ref: price.base
        requirement_level: {conditionally_required: The verified receipt's outcome is charged.}
      - ref: price.per_gigafuel
        requirement_level: {conditionally_required: Its fuel is charged too.}
      - ref: price.for_fuel
        requirement_level: {conditionally_required: Its fuel is charged too.}
      - ref: wasm.stderr
        brief: The last 2 KiB of standard error.
        requirement_level: {conditionally_required: The module wrote some and failed.}
      - ref_group: zerostate.outcome
  - type: task.queue
    name: {note: task.queue}
    kind: internal
    brief: Wait in the requester's queue until an executor accepts the task
    note: Only recorded if the task has to wait. Its retries are sibling spans.
    stability: development
    annotations: {constant: TASK_QUEUE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required}
      - {ref: task.queue.ahead, requirement_level: required}
      - {ref: task.queue.reason, requirement_level: required}
      - {ref: task.queue.message, requirement_level: recommended}
      - ref_group: zerostate.outcome
  - type: task.transfer.input
    name: {note: task.transfer.input}
    kind: internal
    brief: Fetch the module and the input from the requester
    note: Recorded by the executor. Of a chunked transfer, only the first message is traced.
    stability: development
    annotations: {constant: TASK_TRANSFER_INPUT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required}
      - {ref: task.transfer.size, requirement_level: required}
      - ref: task.transfer.cached
        requirement_level: {conditionally_required: The executor had cached a part.}
      - ref_group: zerostate.outcome
  - type: task.transfer.output
    name: {note: task.transfer.output}
    kind: internal
    brief: Deliver the output and the receipt to the requester
    note: Recorded by the executor. Of a chunked transfer, only the last message is traced.
    stability: development
    annotations: {constant: TASK_TRANSFER_OUTPUT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required}
      - {ref: task.transfer.size, requirement_level: required}
      - ref_group: zerostate.outcome
  - type: task.executor.check
    name: {note: task.executor.check}
    kind: internal
    brief: Check that an executor which the requester has used can still run tasks
    note: >-
      A trace of its own. The status message of a failed check is the reason. The rest of the
      route is checked too: the executor's relay, and the requester's own link.
    stability: development
    annotations: {constant: EXECUTOR_CHECK}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, brief: "The executor, its relay or the requester.", requirement_level: required}
      - {ref: peer.name, requirement_level: recommended}
      - ref_group: zerostate.outcome
  - type: task.queue.check
    name: {note: task.queue.check}
    kind: internal
    brief: Check that some task runs while others wait for an executor
    note: A trace of its own, recorded only while the check fails and for a minute afterwards.
    stability: development
    annotations: {constant: QUEUE_CHECK}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, brief: The requester., requirement_level: required}
      - ref_group: zerostate.outcome
  - type: task.executor.leave
    name: {note: task.executor.leave}
    kind: internal
    brief: Stop checking an executor that is shutting down or banned
    note: A trace of its own, recorded by the requester.
    stability: development
    annotations: {constant: EXECUTOR_LEAVE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: peer.id, brief: The executor., requirement_level: required}
      - ref_group: zerostate.outcome
