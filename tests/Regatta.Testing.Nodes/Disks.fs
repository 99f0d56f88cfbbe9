namespace Regatta.Testing.Nodes

open System
open System.ComponentModel
open System.IO
open System.Runtime.InteropServices
open Microsoft.Win32.SafeHandles
open Expecto

module private Libc =
    [<DllImport("libc", SetLastError = true)>]
    extern int ioctl(SafeFileHandle file, unativeint request, int& argument)

    [<DllImport("libc", SetLastError = true)>]
    extern nativeint ``open``(string path, int flags)

    [<DllImport("libc")>]
    extern int fallocate(SafeFileHandle file, int mode, int64 offset, int64 length)

    /// O_RDONLY | O_CLOEXEC. Otherwise a process that another test starts inherits the descriptor, and the disk cannot be unmounted.
    let readOnlyCloseOnExec = 0x80000

    /// The kernel's EXT4_IOC_SHUTDOWN / FS_IOC_SHUTDOWN.
    let shutdown = 0x8004587dun

    /// Stop at once: neither what is in memory nor the file system's own journal gets to the disk any more.
    let withoutFlush = 2

/// A file system in a file with simulated power loss: after `Restore` it has only synced data. kill -9 does not show missing syncs, because
/// the kernel keeps written data.
type Ext4Disk(megabytes: int) =
    let scratch = new TempDirectory()
    let image = scratch.PathOf "disk.img"
    let mount = scratch.PathOf "disk"
    let attach () = Machine.runOrFail "mount" [ "-o"; "loop"; image; mount ] |> ignore
    let detach () = Machine.runOrFail "umount" [ mount ] |> ignore

    do
        Directory.CreateDirectory mount |> ignore
        Machine.runOrFail "truncate" [ "-s"; $"{megabytes}M"; image ] |> ignore
        // No space is reserved for root.
        Machine.runOrFail "mkfs.ext4" [ "-q"; "-F"; "-m"; "0"; image ] |> ignore
        attach ()

    /// Skips the test with a message if the machine does not allow this.
    static member Require what =
        Machine.needsRoot what
        Machine.needsCommand what "mkfs.ext4"
        Machine.needsCommand what "losetup"

        if not (File.Exists "/dev/loop-control") then skiptest $"left out: {what} needs loop devices"

    member _.Path = mount

    /// From here on nothing reaches the disk, and every write and sync of it fails.
    member _.CutPower() =
        use directory = new SafeFileHandle(Libc.``open`` (mount, Libc.readOnlyCloseOnExec), true)

        if directory.IsInvalid then raise (Win32Exception(Marshal.GetLastPInvokeError()))

        let mutable argument = Libc.withoutFlush

        if Libc.ioctl (directory, Libc.shutdown, &argument) <> 0 then raise (Win32Exception(Marshal.GetLastPInvokeError()))

    /// Power is back: the file system replays its journal. Nothing may have files open in it.
    member _.Restore() =
        detach ()
        attach ()

    interface IDisposable with
        member _.Dispose() =
            detach ()
            (scratch :> IDisposable).Dispose()

/// A file that takes up the room of a file system.
type Ballast(directory: string) =
    let file = Path.Combine(directory, "ballast")
    member _.FreeBytes = DriveInfo(directory).AvailableFreeSpace

    /// Takes space until no more than so many bytes are left.
    member ballast.FillLeaving(freeBytes: int64) =
        use file = new FileStream(file, FileMode.Append, FileAccess.Write, FileShare.None, 1)

        // A node can allocate a file after a measurement. So the large step leaves a margin, and small steps take the rest.
        let allocateMore () =
            let excess = ballast.FreeBytes - freeBytes
            let step = max (excess - (64L <<< 20)) (min excess (1L <<< 20))
            step > 0L && Libc.fallocate (file.SafeFileHandle, 0, file.Length, step) = 0

        while allocateMore () do
            ()

        // Writes take what the file system does not allocate in advance.
        file.Position <- file.Length
        let block = Array.zeroCreate<byte> 65536
        let mutable full = false

        while not full && ballast.FreeBytes > freeBytes do
            try
                file.Write(block, 0, int (min (int64 block.Length) (ballast.FreeBytes - freeBytes)))
            with :? IOException ->
                full <- true

    /// Gives the space back, for good: without the sync a loss of power would bring the file back.
    member _.Release() =
        File.Delete file
        Machine.runOrFail "sync" [ "-f"; directory ] |> ignore

/// A small file system in memory, to be filled up.
type SmallDisk(megabytes: int) =
    let scratch = new TempDirectory()
    let mount = scratch.PathOf "disk"
    let ballast = Ballast mount

    do
        Directory.CreateDirectory mount |> ignore
        Machine.runOrFail "mount" [ "-t"; "tmpfs"; "-o"; $"size={megabytes}m"; "tmpfs"; mount ] |> ignore

    member _.Path = mount
    member _.FreeBytes = ballast.FreeBytes
    member _.FillLeaving(freeBytes: int64) = ballast.FillLeaving freeBytes
    member _.Release() = ballast.Release()

    interface IDisposable with
        member _.Dispose() =
            Machine.runOrFail "umount" [ mount ] |> ignore
            (scratch :> IDisposable).Dispose()
