;; Loops until the fuel or wall-clock limit is reached.
(module
  (memory (export "memory") 1)
  (func (export "_start") (loop $again (br $again))))
