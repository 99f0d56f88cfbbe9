/// Tests that freed native memory is returned to the kernel.
module Regatta.Storage.Tests.MemoryTests

open System
open System.IO
open System.Runtime.InteropServices
open Expecto
open Regatta.Storage
open Regatta.Storage.Tests
open Regatta.Testing

/// glibc marks a block that has a mapping of its own, and so goes back to the kernel when it is freed, in the word before it.
let private hasOwnMapping (block: nativeint) = Marshal.ReadInt64(block, -8) &&& 2L <> 0L

/// So many blocks of a size at the same time; what `inspect` says of the last one.
let private withBlocks count (bytes: int) inspect =
    let blocks = Array.init count (fun _ -> Marshal.AllocHGlobal bytes)
    let seen = inspect (Array.last blocks)
    Array.iter Marshal.FreeHGlobal blocks
    seen

let private returnsLargeBlocks =
    testCase "blocks for large values go back to the kernel, also after larger ones were freed" (fun () ->
        Needs.linux "glibc"
        if not (File.ReadAllText("/proc/self/maps").Contains "/libc.so.6") then skiptest "this is not glibc"

        use _ = Store.environment StorageOptions.Default
        // After this one glibc would keep all that are smaller.
        withBlocks 1 (8 <<< 20) ignore
        // A machine with 1.5 GiB or more reuses blocks of up to 4 MiB.
        let isLargeMachine = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes >= (1536L <<< 20)
        let mebibytes = if isLargeMachine then 5 else 1
        // The first ones may take the place of small blocks that other tests have freed.
        Expect.isTrue (withBlocks 256 (mebibytes <<< 20) hasOwnMapping) $"a block of {mebibytes} MiB has a mapping of its own"
        Expect.equal (withBlocks 256 (1 <<< 20) hasOwnMapping) (not isLargeMachine) "whether a block of 1 MiB has one"
        Expect.isFalse (withBlocks 1 (32 <<< 10) hasOwnMapping) "a small one has none")

let tests = testList "memory" [ testSequenced returnsLargeBlocks ]
