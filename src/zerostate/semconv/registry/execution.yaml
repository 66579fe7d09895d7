# Execution of a task's WebAssembly module.
file_format: definition/2

attributes:
  - key: wasm.module.sha256
    type: string
    brief: The module's SHA-256, 64 hex digits.
    stability: development
    examples: ["9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"]
    annotations: {sensitivity: guild, constant: MODULE_SHA256}
  - key: wasm.module.size
    type: int
    brief: The module's size, in bytes.
    stability: development
    examples: [34816]
    annotations: {sensitivity: guild, constant: MODULE_SIZE}
  - key: wasm.entry_point
    type: string
    brief: The exported function that is called.
    stability: development
    examples: [_start]
    annotations: {sensitivity: guild, constant: ENTRY_POINT}
  - key: wasm.engine.version
    type: string
    brief: The name and version of the WebAssembly engine.
    stability: development
    examples: [wasmtime 51.0.0]
    annotations: {sensitivity: public, constant: ENGINE_VERSION}
  - key: wasm.trap
    type: string
    brief: The engine's name for the trap.
    stability: development
    examples: [unreachable, integer_division_by_zero]
    annotations: {sensitivity: public, constant: TRAP_KIND}
  - key: wasm.fuel.used
    type: int
    brief: Fuel billed; the full budget if the actual usage is unknown.
    stability: development
    examples: [120345]
    annotations: {sensitivity: guild, constant: FUEL_USED}
  - key: wasm.fuel.limit
    type: int
    brief: The task's fuel budget.
    stability: development
    examples: [1000000000]
    annotations: {sensitivity: guild, constant: FUEL_LIMIT}
  - key: wasm.memory.peak
    type: int
    brief: Peak size of linear memory, in bytes.
    stability: development
    examples: [1114112]
    annotations: {sensitivity: guild, constant: MEMORY_PEAK}
  - key: wasm.memory.limit
    type: int
    brief: The task's linear memory limit, in bytes.
    stability: development
    examples: [67108864]
    annotations: {sensitivity: guild, constant: MEMORY_LIMIT}
  - key: process.cpu.time_ns
    type: int
    brief: Worker CPU time for this task, including compilation, in nanoseconds.
    stability: development
    examples: [18250000]
    annotations: {sensitivity: guild, constant: CPU_TIME_NS}
  - key: task.wall_time_ns
    type: int
    brief: Time from the start of compilation to the end of the run, in nanoseconds.
    stability: development
    examples: [21400000]
    annotations: {sensitivity: guild, constant: WALL_TIME_NS}
  - key: task.input.size
    type: int
    brief: The input's size, in bytes.
    stability: development
    examples: [5]
    annotations: {sensitivity: guild, constant: INPUT_SIZE}
  - key: task.output.sha256
    type: string
    brief: The output's SHA-256, 64 hex digits.
    stability: development
    examples: ["2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"]
    annotations: {sensitivity: guild, constant: OUTPUT_SHA256}
  - key: task.output.size
    type: int
    brief: The output's size, in bytes.
    stability: development
    examples: [64]
    annotations: {sensitivity: guild, constant: OUTPUT_SIZE}
  - key: task.outcome
    type: string
    brief: The task's outcome, either `ok` or an error code.
    stability: development
    examples: [ok, trap, out_of_fuel]
    annotations: {sensitivity: public, constant: OUTCOME}
  - key: manifest.name
    type: string
    brief: The task name from the manifest.
    stability: development
    examples: [sha256]
    annotations: {sensitivity: guild, constant: MANIFEST_NAME}
  - key: manifest.sha256
    type: string
    brief: The manifest's SHA-256, 64 hex digits.
    stability: development
    examples: ["fcde2b2edba56bf408601fb721fe9b5c338d10ee429ea04fae5511b68fbf8fb9"]
    annotations: {sensitivity: guild, constant: MANIFEST_SHA256}
  - key: receipt.sha256
    type: string
    brief: The signed receipt's SHA-256, 64 hex digits.
    stability: development
    examples: ["baa5a0964d3320fbc0c6a922140453c8513ea24ab8fd0577034804a967248096"]
    annotations: {sensitivity: guild, constant: RECEIPT_SHA256}
  - key: receipt.envelope
    type: any
    brief: The signed receipt (at most 4 KiB), for independent verification.
    stability: development
    annotations: {sensitivity: evidence, constant: RECEIPT_ENVELOPE, type: bytes}
  - key: task.output.written_size
    type: int
    brief: Total output of the module, excluding standard error, in bytes.
    stability: development
    examples: [65]
    annotations: {sensitivity: guild, constant: WRITTEN_SIZE}
  - key: wasm.code.origin
    type:
      members:
        - {id: compiled, value: compiled, stability: development}
        - {id: kept, value: kept, stability: development}
        - {id: held, value: held, stability: development}
    brief: The source of the module's native code.
    note: >-
      `compiled` for this task, `kept` in the node's cache, or `held` in the worker's memory
      since an earlier task.
    stability: development
    annotations: {sensitivity: public, constant: CODE_ORIGIN}
  - key: worker.starved
    type: boolean
    brief: The compiler has a low priority, and got less than 40% of a core for 5 seconds.
    stability: development
    annotations: {sensitivity: public, constant: WORKER_STARVED}
  - key: worker.busy_time_ns
    type: int
    brief: Time that the phase spent inside worker processes, in nanoseconds.
    note: Measured by the workers; the rest of the span is queueing and IPC.
    stability: development
    examples: [9510000]
    annotations: {sensitivity: guild, constant: WORKER_BUSY_NS}
  - key: limit.used_ratio
    type: double
    brief: The fraction of the limit that was used; at least 0.8.
    stability: development
    examples: [0.93]
    annotations: {sensitivity: public, constant: LIMIT_USED_RATIO}
  - key: wasm.stderr
    type: string
    brief: The tail of the module's standard error.
    note: At most 16 KiB; the requester's node saves a longer tail to a file.
    stability: development
    examples: ["panic: runtime error: index out of range [3] with length 3"]
    annotations: {sensitivity: private, constant: STDERR}
  - key: task.rerun.verdict
    type:
      members:
        - {id: confirmed, value: confirmed, brief: The result matches the receipt., stability: development}
        - {id: contradicted, value: contradicted, brief: The result differs from the receipt., stability: development}
        - {id: undecided, value: undecided, brief: The result depends on the machine or the engine., stability: development}
        - {id: disputed, value: disputed, brief: The results of executors differ without a majority., stability: development}
    brief: The outcome of comparing a re-execution with the receipt.
    stability: development
    annotations: {sensitivity: guild, constant: RERUN_VERDICT}
  - key: memory_used
    type: int
    brief: Peak size of linear memory, in bytes, like `wasm.memory.peak`.
    stability: development
    examples: [1114112]
    annotations: {sensitivity: guild, constant: MEMORY_USED}
  - key: duration_ms
    type: int
    brief: Time from the start of compilation to the end of the run, in milliseconds.
    stability: development
    examples: [21]
    annotations: {sensitivity: guild, constant: TASK_DURATION_MS}
  - key: program.reported
    type: boolean
    brief: Marks a span or log record that the task's program reported, which is not evidence.
    stability: development
    annotations: {sensitivity: public, constant: PROGRAM_REPORTED}
  - key: program.fuel
    type: int
    brief: Fuel used in a phase, including its nested phases.
    stability: development
    examples: [120345]
    annotations: {sensitivity: guild, constant: PROGRAM_FUEL}
  - key: program.price
    type: int
    brief: The amount that a phase adds to the price of a successful task, in minor units.
    stability: development
    examples: [121]
    annotations: {sensitivity: guild, constant: PROGRAM_PRICE}
  - key: program.omitted
    type: int
    brief: Number of the program's phases and log lines that exceeded a limit.
    stability: development
    examples: [12]
    annotations: {sensitivity: public, constant: PROGRAM_OMITTED}
  - key: program.truncated
    type: boolean
    brief: The rest of standard error was not parsed, and open phases ended at that point.
    stability: development
    annotations: {sensitivity: public, constant: PROGRAM_TRUNCATED}

events:
  - name: program.log
    brief: The program wrote a line to standard error.
    note: >-
      Recorded on the current phase, or on `execution.wasm.execute`. The requester also
      exports it as a log record.
    stability: development
    annotations: {constant: EVENT_PROGRAM_LOG}
    attributes:
      - {ref: wasm.stderr, brief: The line., requirement_level: required}
  - name: wasm.stderr_written
    brief: The module wrote to standard error.
    note: >-
      Recorded on `execution.wasm.execute` after the run, or on `execution.wasm.instantiate`
      if the module fails there.
    stability: development
    annotations: {constant: EVENT_STDERR}
    attributes:
      - {ref: wasm.stderr, requirement_level: required}
  - name: receipt.issued
    brief: The executor signed a receipt for the task.
    note: Recorded on `execution.receipt.generate`, and by the requester on `task.result`.
    stability: development
    annotations: {constant: EVENT_RECEIPT_ISSUED}
    attributes:
      - {ref: receipt.envelope, requirement_level: required}
  - name: high_memory_usage
    brief: A task used at least 80% of its memory limit.
    note: Recorded once on `execution.wasm.execute`, after the run.
    stability: development
    annotations: {constant: EVENT_HIGH_MEMORY_USAGE}
    attributes:
      - {ref: limit.used_ratio, requirement_level: required}
  - name: approaching_timeout
    brief: A running task reached 80% of its wall-clock limit.
    note: Recorded once on `execution.wasm.execute`, when the threshold is reached.
    stability: development
    annotations: {constant: EVENT_APPROACHING_TIMEOUT}
    attributes:
      - {ref: limit.used_ratio, requirement_level: required}
  - name: approaching_fuel_limit
    brief: A task used at least 80% of its fuel.
    note: >-
      Recorded once on `execution.wasm.execute`, after the run. Omitted after a trap,
      because fuel usage is then unknown.
    stability: development
    annotations: {constant: EVENT_APPROACHING_FUEL_LIMIT}
    attributes:
      - {ref: limit.used_ratio, requirement_level: required}
  - name: approaching_output_limit
    brief: A task used at least 80% of its output limit.
    note: Recorded once on `execution.wasm.execute`, after the run.
    stability: development
    annotations: {constant: EVENT_APPROACHING_OUTPUT_LIMIT}
    attributes:
      - {ref: limit.used_ratio, requirement_level: required}

spans:
  - type: execution.task
    name: {note: execution.task}
    kind: internal
    brief: Execute a task, covering all phases
    note: A child of `task.run`, linked to the span that sent the task request.
    stability: development
    annotations: {constant: EXECUTION_TASK}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required, sampling_relevant: true}
      - {ref: guild.id, requirement_level: required, sampling_relevant: true}
      - {ref: task.input.size, requirement_level: required}
      - ref: task.outcome
        requirement_level: {conditionally_required: The module was run.}
      - ref: task.output.sha256
        requirement_level: {conditionally_required: The module was run.}
      - ref: task.output.size
        requirement_level: {conditionally_required: The module was run.}
      - ref: memory_used
        requirement_level: {conditionally_required: The module was run.}
      - ref: duration_ms
        requirement_level: {conditionally_required: The module was run.}
      - ref_group: zerostate.outcome
  - type: execution.manifest.validate
    name: {note: execution.manifest.validate}
    kind: internal
    brief: Validate the manifest, the module and the input
    stability: development
    annotations: {constant: EXECUTION_MANIFEST_VALIDATE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: manifest.sha256, requirement_level: required}
      - ref: manifest.name
        requirement_level: {conditionally_required: The manifest is valid.}
      - ref: wasm.module.sha256
        requirement_level: {conditionally_required: The manifest is valid.}
      - ref_group: zerostate.outcome
  - type: execution.wasm.compile
    name: {note: execution.wasm.compile}
    kind: internal
    brief: Compile the module or load it from the cache
    stability: development
    annotations: {constant: EXECUTION_COMPILE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: wasm.module.sha256, requirement_level: required}
      - {ref: wasm.module.size, requirement_level: required}
      - {ref: wasm.engine.version, requirement_level: required}
      - ref: worker.starved
        requirement_level: {conditionally_required: The compiler was starved.}
      - ref: wasm.code.origin
        requirement_level: {conditionally_required: The module is ready to run.}
      - ref: worker.busy_time_ns
        requirement_level: {conditionally_required: The module is ready to run.}
      - ref_group: zerostate.outcome
  - type: execution.wasm.instantiate
    name: {note: execution.wasm.instantiate}
    kind: internal
    brief: Link the module and allocate its memory
    stability: development
    annotations: {constant: EXECUTION_INSTANTIATE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: wasm.memory.limit, requirement_level: required}
      - ref: worker.busy_time_ns
        requirement_level: {conditionally_required: The worker replied.}
      - ref_group: zerostate.outcome
  - type: execution.wasm.execute
    name: {note: execution.wasm.execute}
    kind: internal
    brief: Call the entry point
    stability: development
    annotations: {constant: EXECUTION_EXECUTE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: wasm.entry_point, requirement_level: required}
      - {ref: wasm.fuel.limit, requirement_level: required}
      - ref: process.exit.code
        brief: The module's exit code.
        requirement_level: {conditionally_required: The module exited by itself.}
        examples: [0]
        annotations: {sensitivity: public, constant: EXIT_CODE, type: int}
      - ref: wasm.trap
        requirement_level: {conditionally_required: The module trapped.}
      - ref: wasm.stderr
        brief: The last 2 KiB of standard error, updated every second while the module runs.
        requirement_level: {conditionally_required: The module wrote some and ran for over a second.}
      - ref: worker.busy_time_ns
        requirement_level: {conditionally_required: The worker replied.}
      - ref: program.omitted
        requirement_level: {conditionally_required: Phases or log lines were omitted.}
      - ref: program.truncated
        requirement_level: {conditionally_required: Standard error was parsed only in part.}
      - ref_group: zerostate.outcome
  - type: program.phase
    name: {note: "{phase}"}
    kind: internal
    brief: Run a phase that the task's program marked
    note: >-
      `{phase}` is the name after `::group::` on standard error. A name that is empty or
      resembles the network's own is prefixed with `program`.
    stability: development
    annotations: {constant: PROGRAM_PHASE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: program.reported, requirement_level: required}
      - ref: program.fuel
        requirement_level: {conditionally_required: The fuel at its end is known.}
      - ref: program.price
        requirement_level: {conditionally_required: The fuel at its end is known.}
      - ref: program.truncated
        requirement_level: {conditionally_required: Standard error was parsed only in part.}
      - ref_group: zerostate.outcome
  - type: execution.resources.measure
    name: {note: execution.resources.measure}
    kind: internal
    brief: Measure the task's resource usage
    stability: development
    annotations: {constant: EXECUTION_MEASURE}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: wasm.fuel.used, requirement_level: recommended}
      - {ref: wasm.memory.peak, requirement_level: recommended}
      - {ref: process.cpu.time_ns, requirement_level: recommended}
      - {ref: task.wall_time_ns, requirement_level: recommended}
      - {ref: task.input.size, requirement_level: recommended}
      - {ref: task.output.written_size, requirement_level: recommended}
      - ref_group: zerostate.outcome
  - type: execution.receipt.generate
    name: {note: execution.receipt.generate}
    kind: internal
    brief: Build and sign the receipt
    stability: development
    annotations: {constant: EXECUTION_RECEIPT}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.outcome, requirement_level: required}
      - ref: receipt.sha256
        requirement_level: {conditionally_required: The receipt was signed.}
      - ref_group: zerostate.outcome
  - type: task.rerun
    name: {note: task.rerun}
    kind: internal
    brief: Re-execute a task and compare the result with its receipt
    note: >-
      If the requester records it in the task's trace, the trace's verdict reports the
      outcome. Its descendants are not compared with the task's receipt. A check by another
      executor is a task with its own trace, to which this span links.
    stability: development
    annotations: {constant: TASK_RERUN}
    entity_associations: [zerostate.peer]
    attributes:
      - {ref: task.id, requirement_level: required}
      - ref: task.rerun.verdict
        requirement_level: {conditionally_required: The results were compared.}
      - ref_group: zerostate.outcome
