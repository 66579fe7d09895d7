;; The most frequently called host functions, implemented inside the sandbox: a call into
;; Python takes about ten microseconds, and these take a few nanoseconds.
;;
;; $task is the module's linear memory. $disk is described in disk.py, which also defines
;; the constants in braces. Every pointer is untrusted and bounds-checked.

(module
  (import "zerostate" "task" (memory $task 0))
  (import "zerostate" "disk" (memory $disk 1))
  ;; Allocates capacity for a file, or stops the task if it exceeds the output limit.
  (import "zerostate" "ensure_capacity" (func $ensure_capacity (param $file i32) (param $size i64)))
  ;; Sets the size of standard error, and reports that $total bytes were appended.
  (import "zerostate" "error_written" (func $error_written (param $size i32) (param $total i64)))

  (func $fits (param $start i32) (param $count i64) (result i32)
    (i64.le_u
      (i64.add (i64.extend_i32_u (local.get $start)) (local.get $count))
      (i64.shl (i64.extend_i32_u (memory.size $task)) (i64.const 16))))

  ;; Returns the descriptor's offset in $disk, or 0 if it is not open for $access.
  (func $descriptor (param $fd i32) (param $access i32) (result i32)
    (local $at i32)
    (if (i32.ge_u (local.get $fd) (i32.const {MAX_DESCRIPTORS}))
      (then (return (i32.const 0))))
    (local.set $at
      (i32.add
        (i32.const {DESCRIPTORS_AT})
        (i32.mul (local.get $fd) (i32.const {DESCRIPTOR_BYTES}))))
    (select
      (local.get $at)
      (i32.const 0)
      (i32.and (i32.load $disk (local.get $at)) (local.get $access))))

  ;; Returns the total length of the buffers, or a negated errno.
  (func $length_of (param $buffers i32) (param $count i32) (param $result i32) (result i64)
    (local $end i32) (local $length i64) (local $sum i64)
    (if (i32.gt_u (local.get $count) (i32.const {MAX_BUFFERS}))
      (then (return (i64.const -{INVAL}))))
    (if (i32.eqz
          (i32.and
            (call $fits (local.get $result) (i64.const 4))
            (call $fits
              (local.get $buffers)
              (i64.extend_i32_u (i32.shl (local.get $count) (i32.const 3))))))
      (then (return (i64.const -{FAULT}))))
    (local.set $end
      (i32.add (local.get $buffers) (i32.shl (local.get $count) (i32.const 3))))
    (block $done
      (loop $next
        (br_if $done (i32.eq (local.get $buffers) (local.get $end)))
        (local.set $length (i64.load32_u $task offset=4 (local.get $buffers)))
        (if (i32.eqz
              (call $fits (i32.load $task (local.get $buffers)) (local.get $length)))
          (then (return (i64.const -{FAULT}))))
        (local.set $sum (i64.add (local.get $sum) (local.get $length)))
        (local.set $buffers (i32.add (local.get $buffers) (i32.const 8)))
        (br $next)))
    (select
      (local.get $sum)
      (i64.const -{INVAL})
      (i64.le_u (local.get $sum) (i64.const 0xffffffff))))

  ;; Writes $total bytes from the buffers to a file, zero-filling any gap before them.
  (func $write_at
    (param $file i32) (param $position i64) (param $buffers i32) (param $total i64)
    (local $end i64) (local $size i64) (local $growth i64)
    (local $to i32) (local $last i32) (local $length i32)
    (if (i64.eqz (local.get $total)) (then (return)))
    (local.set $size (i64.load32_u $disk offset={FILE_SIZE} (local.get $file)))
    (local.set $end (i64.add (local.get $position) (local.get $total)))
    (if (i64.gt_u (local.get $end) (local.get $size))
      (then (local.set $growth (i64.sub (local.get $end) (local.get $size)))))
    (if (i32.or
          (i64.gt_u
            (local.get $end)
            (i64.load32_u $disk offset={FILE_CAPACITY} (local.get $file)))
          (i64.gt_u (local.get $growth) (i64.load $disk (i32.const {REMAINING_AT}))))
      (then (call $ensure_capacity (local.get $file) (local.get $end))))
    (local.set $to (i32.load $disk offset={FILE_START} (local.get $file)))
    (if (i64.gt_u (local.get $position) (local.get $size))
      (then
        (memory.fill $disk
          (i32.add (local.get $to) (i32.wrap_i64 (local.get $size)))
          (i32.const 0)
          (i32.wrap_i64 (i64.sub (local.get $position) (local.get $size))))))
    (if (i64.ne (local.get $growth) (i64.const 0))
      (then
        (i32.store $disk offset={FILE_SIZE}
          (local.get $file)
          (i32.wrap_i64 (local.get $end)))
        (i64.store $disk
          (i32.const {REMAINING_AT})
          (i64.sub (i64.load $disk (i32.const {REMAINING_AT})) (local.get $growth)))))
    (i64.store $disk offset={FILE_CHANGED}
      (local.get $file)
      (i64.load $disk (i32.const {NOW_AT})))
    (local.set $to (i32.add (local.get $to) (i32.wrap_i64 (local.get $position))))
    (local.set $last (i32.add (local.get $to) (i32.wrap_i64 (local.get $total))))
    (loop $next
      (local.set $length (i32.load $task offset=4 (local.get $buffers)))
      (memory.copy $disk $task
        (local.get $to)
        (i32.load $task (local.get $buffers))
        (local.get $length))
      (local.set $to (i32.add (local.get $to) (local.get $length)))
      (local.set $buffers (i32.add (local.get $buffers) (i32.const 8)))
      (br_if $next (i32.ne (local.get $to) (local.get $last)))))

  ;; Appends the buffers to standard error, which retains only its tail. The last two
  ;; branches use the same fuel, so that watching a run does not change its price.
  (func $write_tail (param $total i64) (param $buffers i32) (param $count i32)
    (local $size i32) (local $from i32) (local $length i32)
    (local.set $size (i32.load $disk offset={FILE_SIZE} (i32.const {ERROR_FILE})))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $count)))
        (local.set $from (i32.load $task (local.get $buffers)))
        (local.set $length (i32.load $task offset=4 (local.get $buffers)))
        (if (i32.gt_u (local.get $length) (i32.const {MAX_STDERR_BYTES}))
          (then
            (local.set $from
              (i32.add
                (local.get $from)
                (i32.sub (local.get $length) (i32.const {MAX_STDERR_BYTES}))))
            (local.set $length (i32.const {MAX_STDERR_BYTES}))))
        (if (i32.gt_u
              (i32.add (local.get $size) (local.get $length))
              (i32.const {STDERR_CAPACITY_BYTES}))
          (then
            (memory.copy $disk $disk
              (i32.const {ERROR_AT})
              (i32.sub
                (i32.add (i32.const {ERROR_AT}) (local.get $size))
                (i32.const {MAX_STDERR_BYTES}))
              (i32.const {MAX_STDERR_BYTES}))
            (local.set $size (i32.const {MAX_STDERR_BYTES}))))
        (memory.copy $disk $task
          (i32.add (i32.const {ERROR_AT}) (local.get $size))
          (local.get $from)
          (local.get $length))
        (local.set $size (i32.add (local.get $size) (local.get $length)))
        (local.set $buffers (i32.add (local.get $buffers) (i32.const 8)))
        (local.set $count (i32.sub (local.get $count) (i32.const 1)))
        (br $next)))
    (if (i32.load $disk (i32.const {IS_WATCHED_AT}))
      (then (call $error_written (local.get $size) (local.get $total)))
      (else (i32.store $disk offset={FILE_SIZE} (i32.const {ERROR_FILE}) (local.get $size)))))

  ;; Fills the buffers from a file, up to EOF, and returns the number of bytes read.
  (func $read_at
    (param $file i32) (param $position i64) (param $buffers i32) (param $total i64)
    (result i64)
    (local $size i64) (local $from i32) (local $left i32) (local $length i32)
    (local.set $size (i64.load32_u $disk offset={FILE_SIZE} (local.get $file)))
    (if (i64.ge_u (local.get $position) (local.get $size))
      (then (return (i64.const 0))))
    (local.set $size (i64.sub (local.get $size) (local.get $position)))
    (if (i64.gt_u (local.get $total) (local.get $size))
      (then (local.set $total (local.get $size))))
    (local.set $from
      (i32.add
        (i32.load $disk offset={FILE_START} (local.get $file))
        (i32.wrap_i64 (local.get $position))))
    (local.set $left (i32.wrap_i64 (local.get $total)))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $left)))
        (local.set $length (i32.load $task offset=4 (local.get $buffers)))
        (if (i32.gt_u (local.get $length) (local.get $left))
          (then (local.set $length (local.get $left))))
        (memory.copy $task $disk
          (i32.load $task (local.get $buffers))
          (local.get $from)
          (local.get $length))
        (local.set $from (i32.add (local.get $from) (local.get $length)))
        (local.set $left (i32.sub (local.get $left) (local.get $length)))
        (local.set $buffers (i32.add (local.get $buffers) (i32.const 8)))
        (br $next)))
    (local.get $total))

  (func (export "fd_write")
    (param $fd i32) (param $buffers i32) (param $count i32) (param $result i32)
    (result i32)
    (local $at i32) (local $file i32) (local $total i64) (local $position i64)
    (if (i32.eqz
          (local.tee $at (call $descriptor (local.get $fd) (i32.const {WRITES}))))
      (then (return (i32.const {BADF}))))
    (local.set $total
      (call $length_of (local.get $buffers) (local.get $count) (local.get $result)))
    (if (i64.lt_s (local.get $total) (i64.const 0))
      (then (return (i32.wrap_i64 (i64.sub (i64.const 0) (local.get $total))))))
    (local.set $file (i32.load $disk offset={DESCRIPTOR_FILE} (local.get $at)))
    (if (i32.and (i32.load $disk (local.get $at)) (i32.const {KEEPS_TAIL}))
      (then (call $write_tail (local.get $total) (local.get $buffers) (local.get $count)))
      (else
        ;; An empty append leaves the position unchanged, as on Linux.
        (local.set $position
          (if (result i64)
            (i32.and
              (i32.load $disk (local.get $at))
              (select
                (i32.const 0)
                (i32.const {APPENDS})
                (i64.eqz (local.get $total))))
            (then (i64.load32_u $disk offset={FILE_SIZE} (local.get $file)))
            (else (i64.load $disk offset={DESCRIPTOR_POSITION} (local.get $at)))))
        (call $write_at
          (local.get $file)
          (local.get $position)
          (local.get $buffers)
          (local.get $total))
        (i64.store $disk offset={DESCRIPTOR_POSITION}
          (local.get $at)
          (i64.add (local.get $position) (local.get $total)))))
    (i64.store32 $task (local.get $result) (local.get $total))
    (i32.const 0))

  (func (export "fd_read")
    (param $fd i32) (param $buffers i32) (param $count i32) (param $result i32)
    (result i32)
    (local $at i32) (local $total i64) (local $position i64)
    (if (i32.eqz
          (local.tee $at (call $descriptor (local.get $fd) (i32.const {READS}))))
      (then (return (call $unreadable (local.get $fd)))))
    (local.set $total
      (call $length_of (local.get $buffers) (local.get $count) (local.get $result)))
    (if (i64.lt_s (local.get $total) (i64.const 0))
      (then (return (i32.wrap_i64 (i64.sub (i64.const 0) (local.get $total))))))
    (local.set $position (i64.load $disk offset={DESCRIPTOR_POSITION} (local.get $at)))
    (local.set $total
      (call $read_at
        (i32.load $disk offset={DESCRIPTOR_FILE} (local.get $at))
        (local.get $position)
        (local.get $buffers)
        (local.get $total)))
    (i64.store $disk offset={DESCRIPTOR_POSITION}
      (local.get $at)
      (i64.add (local.get $position) (local.get $total)))
    (i64.store32 $task (local.get $result) (local.get $total))
    (i32.const 0))

  (func $unreadable (param $fd i32) (result i32)
    (select
      (i32.const {ISDIR})
      (i32.const {BADF})
      (call $descriptor (local.get $fd) (i32.const {IS_DIRECTORY}))))

  ;; Returns 0 if the descriptor can seek to this position, or else an errno.
  (func $without_position (param $fd i32) (param $position i64) (result i32)
    (if (i64.lt_s (local.get $position) (i64.const 0))
      (then (return (i32.const {INVAL}))))
    (if (call $descriptor (local.get $fd) (i32.const {SEEKS}))
      (then (return (i32.const 0))))
    (select
      (i32.const {SPIPE})
      (call $unreadable (local.get $fd))
      (call $descriptor (local.get $fd) (i32.const {IS_STREAM}))))

  (func (export "fd_pwrite")
    (param $fd i32) (param $buffers i32) (param $count i32) (param $position i64)
    (param $result i32) (result i32)
    (local $errno i32) (local $at i32) (local $total i64)
    (if (i32.eqz
          (local.tee $at (call $descriptor (local.get $fd) (i32.const {WRITES}))))
      (then (return (i32.const {BADF}))))
    (if (local.tee $errno (call $without_position (local.get $fd) (local.get $position)))
      (then (return (local.get $errno))))
    (local.set $total
      (call $length_of (local.get $buffers) (local.get $count) (local.get $result)))
    (if (i64.lt_s (local.get $total) (i64.const 0))
      (then (return (i32.wrap_i64 (i64.sub (i64.const 0) (local.get $total))))))
    (call $write_at
      (i32.load $disk offset={DESCRIPTOR_FILE} (local.get $at))
      (local.get $position)
      (local.get $buffers)
      (local.get $total))
    (i64.store32 $task (local.get $result) (local.get $total))
    (i32.const 0))

  (func (export "fd_pread")
    (param $fd i32) (param $buffers i32) (param $count i32) (param $position i64)
    (param $result i32) (result i32)
    (local $errno i32) (local $at i32) (local $total i64)
    (if (local.tee $errno (call $without_position (local.get $fd) (local.get $position)))
      (then (return (local.get $errno))))
    (if (i32.eqz
          (local.tee $at (call $descriptor (local.get $fd) (i32.const {READS}))))
      (then (return (i32.const {BADF}))))
    (local.set $total
      (call $length_of (local.get $buffers) (local.get $count) (local.get $result)))
    (if (i64.lt_s (local.get $total) (i64.const 0))
      (then (return (i32.wrap_i64 (i64.sub (i64.const 0) (local.get $total))))))
    (i64.store32 $task
      (local.get $result)
      (call $read_at
        (i32.load $disk offset={DESCRIPTOR_FILE} (local.get $at))
        (local.get $position)
        (local.get $buffers)
        (local.get $total)))
    (i32.const 0))

  (func (export "fd_seek")
    (param $fd i32) (param $offset i64) (param $whence i32) (param $result i32)
    (result i32)
    (local $errno i32) (local $at i32)
    (if (local.tee $errno (call $without_position (local.get $fd) (i64.const 0)))
      (then (return (local.get $errno))))
    (local.set $at (call $descriptor (local.get $fd) (i32.const {SEEKS})))
    (if (i32.gt_u (local.get $whence) (i32.const 2))
      (then (return (i32.const {INVAL}))))
    (if (i32.eq (local.get $whence) (i32.const 1))
      (then
        (local.set $offset
          (i64.add
            (local.get $offset)
            (i64.load $disk offset={DESCRIPTOR_POSITION} (local.get $at))))))
    (if (i32.eq (local.get $whence) (i32.const 2))
      (then
        (local.set $offset
          (i64.add
            (local.get $offset)
            (i64.load32_u $disk offset={FILE_SIZE}
              (i32.load $disk offset={DESCRIPTOR_FILE} (local.get $at)))))))
    (if (i64.lt_s (local.get $offset) (i64.const 0))
      (then (return (i32.const {INVAL}))))
    (if (i32.eqz (call $fits (local.get $result) (i64.const 8)))
      (then (return (i32.const {FAULT}))))
    (i64.store $disk offset={DESCRIPTOR_POSITION} (local.get $at) (local.get $offset))
    (i64.store $task (local.get $result) (local.get $offset))
    (i32.const 0))

  (func (export "fd_tell") (param $fd i32) (param $result i32) (result i32)
    (local $errno i32)
    (if (local.tee $errno (call $without_position (local.get $fd) (i64.const 0)))
      (then (return (local.get $errno))))
    (if (i32.eqz (call $fits (local.get $result) (i64.const 8)))
      (then (return (i32.const {FAULT}))))
    (i64.store $task
      (local.get $result)
      (i64.load $disk offset={DESCRIPTOR_POSITION}
        (call $descriptor (local.get $fd) (i32.const {SEEKS}))))
    (i32.const 0))

  ;; The clock advances on every read, so that busy-wait loops terminate.
  (func (export "clock_time_get")
    (param $clock i32) (param $precision i64) (param $result i32) (result i32)
    (local $now i64)
    (if (i32.ge_u (local.get $clock) (i32.const {CLOCKS}))
      (then (return (i32.const {INVAL}))))
    (if (i32.eqz (call $fits (local.get $result) (i64.const 8)))
      (then (return (i32.const {FAULT}))))
    (local.set $now
      (i64.add (i64.load $disk (i32.const {NOW_AT})) (i64.const {STEP_NS})))
    (if (i64.gt_u (local.get $now) (i64.const {LAST_NS}))
      (then (local.set $now (i64.const {LAST_NS}))))
    (i64.store $disk (i32.const {NOW_AT}) (local.get $now))
    (if (i32.eqz (local.get $clock))
      (then (local.set $now (i64.add (local.get $now) (i64.const {UNIX_OFFSET_NS})))))
    (i64.store $task (local.get $result) (local.get $now))
    (i32.const 0))

  (func (export "clock_res_get") (param $clock i32) (param $result i32) (result i32)
    (if (i32.ge_u (local.get $clock) (i32.const {CLOCKS}))
      (then (return (i32.const {INVAL}))))
    (if (i32.eqz (call $fits (local.get $result) (i64.const 8)))
      (then (return (i32.const {FAULT}))))
    (i64.store $task (local.get $result) (i64.const {STEP_NS}))
    (i32.const 0))

  (func (export "sched_yield") (result i32) (i32.const 0))

  ;; SplitMix64 is sufficient, because the seed is public anyway.
  (func $random (result i64)
    (local $state i64)
    (local.set $state
      (i64.add (i64.load $disk (i32.const {RANDOM_AT})) (i64.const 0x9e3779b97f4a7c15)))
    (i64.store $disk (i32.const {RANDOM_AT}) (local.get $state))
    (local.set $state
      (i64.mul
        (i64.xor (local.get $state) (i64.shr_u (local.get $state) (i64.const 30)))
        (i64.const 0xbf58476d1ce4e5b9)))
    (local.set $state
      (i64.mul
        (i64.xor (local.get $state) (i64.shr_u (local.get $state) (i64.const 27)))
        (i64.const 0x94d049bb133111eb)))
    (i64.xor (local.get $state) (i64.shr_u (local.get $state) (i64.const 31))))

  (func (export "random_get") (param $start i32) (param $count i32) (result i32)
    (local $bits i64)
    (if (i32.eqz (call $fits (local.get $start) (i64.extend_i32_u (local.get $count))))
      (then (return (i32.const {FAULT}))))
    (block $rest
      (loop $next
        (br_if $rest (i32.lt_u (local.get $count) (i32.const 8)))
        (i64.store $task (local.get $start) (call $random))
        (local.set $start (i32.add (local.get $start) (i32.const 8)))
        (local.set $count (i32.sub (local.get $count) (i32.const 8)))
        (br $next)))
    (local.set $bits (call $random))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $count)))
        (i64.store8 $task (local.get $start) (local.get $bits))
        (local.set $bits (i64.shr_u (local.get $bits) (i64.const 8)))
        (local.set $start (i32.add (local.get $start) (i32.const 1)))
        (local.set $count (i32.sub (local.get $count) (i32.const 1)))
        (br $next)))
    (i32.const 0))

  ;; Arguments and environment: the disk has a list of offsets, then the strings.
  (func $sizes (param $list i32) (param $count i32) (param $size i32) (result i32)
    (if (i32.eqz
          (i32.and
            (call $fits (local.get $count) (i64.const 4))
            (call $fits (local.get $size) (i64.const 4))))
      (then (return (i32.const {FAULT}))))
    (i32.store $task
      (local.get $count)
      (i32.load $disk offset={LIST_COUNT} (local.get $list)))
    (i32.store $task
      (local.get $size)
      (i32.load $disk offset={LIST_BYTES} (local.get $list)))
    (i32.const 0))

  (func $strings (param $list i32) (param $pointers i32) (param $to i32) (result i32)
    (local $from i32) (local $count i32) (local $size i32)
    (local.set $from (i32.load $disk offset={LIST_START} (local.get $list)))
    (local.set $count (i32.load $disk offset={LIST_COUNT} (local.get $list)))
    (local.set $size (i32.load $disk offset={LIST_BYTES} (local.get $list)))
    (if (i32.eqz
          (i32.and
            (call $fits
              (local.get $pointers)
              (i64.extend_i32_u (i32.shl (local.get $count) (i32.const 2))))
            (call $fits (local.get $to) (i64.extend_i32_u (local.get $size)))))
      (then (return (i32.const {FAULT}))))
    (memory.copy $task $disk
      (local.get $to)
      (i32.add (local.get $from) (i32.shl (local.get $count) (i32.const 2)))
      (local.get $size))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $count)))
        (i32.store $task
          (local.get $pointers)
          (i32.add (local.get $to) (i32.load $disk (local.get $from))))
        (local.set $pointers (i32.add (local.get $pointers) (i32.const 4)))
        (local.set $from (i32.add (local.get $from) (i32.const 4)))
        (local.set $count (i32.sub (local.get $count) (i32.const 1)))
        (br $next)))
    (i32.const 0))

  (func (export "args_sizes_get") (param i32 i32) (result i32)
    (call $sizes (i32.const {ARGUMENTS_AT}) (local.get 0) (local.get 1)))
  (func (export "args_get") (param i32 i32) (result i32)
    (call $strings (i32.const {ARGUMENTS_AT}) (local.get 0) (local.get 1)))
  (func (export "environ_sizes_get") (param i32 i32) (result i32)
    (call $sizes (i32.const {ENVIRONMENT_AT}) (local.get 0) (local.get 1)))
  (func (export "environ_get") (param i32 i32) (result i32)
    (call $strings (i32.const {ENVIRONMENT_AT}) (local.get 0) (local.get 1))))
