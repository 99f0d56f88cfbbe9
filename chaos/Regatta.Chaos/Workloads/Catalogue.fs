namespace Regatta.Chaos

/// All workloads. Watchers are separate, because they make no calls.
module Workloads =
    let all =
        [ Registers.registers
          Registers.compareAndSwap
          Transactions.bank
          Transactions.append
          Ranges.ranges
          Ranges.deletes
          Sites.sessions
          Sites.bounded
          Sites.globals
          Sites.forwarded
          Leases.keys
          Leases.locks ]

    let watcherCount = 4

    let watchDescription =
        "watches of the whole table that switch between nodes of all sites, and must get every change once and in order"
