using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Reads and writes a table's <c>FLUSHED</c> file, which records the last Raft entry and revision known to be on disk.</summary>
/// <remarks>
/// The file detects silent data loss. If the end of the MANIFEST is damaged, RocksDB can mistake that for an interrupted write and open an
/// older state. The Raft entries needed to catch up might already be compacted. We therefore refuse to open a table whose state is older
/// than this file says.
/// </remarks>
internal static class FlushedStateFile
{
    private const string FileName = "FLUSHED";

    internal static void Write(string directory, in AppliedState state)
    {
        DurableFile.Replace(
            Path.Combine(directory, FileName), AppliedStateCodec.Encode(stackalloc byte[AppliedStateCodec.MaxEncodedBytes], state));
    }

    /// <exception cref="StorageCorruptionException">The file is missing or damaged.</exception>
    internal static AppliedState Read(string directory)
    {
        string path = Path.Combine(directory, FileName);
        if (!File.Exists(path)) throw RocksError.Corrupt(directory, $"the file {FileName} is missing");
        if (!AppliedStateCodec.TryDecode(File.ReadAllBytes(path), out AppliedState state))
            throw RocksError.Corrupt(directory, $"the file {FileName} is damaged");
        return state;
    }

    /// <summary>
    /// Throws if the state found in the database is older than, or inconsistent with, the state recorded in <c>FLUSHED</c>.
    /// </summary>
    internal static void Verify(string directory, in AppliedState flushed, in AppliedState actual)
    {
        bool isUpToDate = actual.Index >= flushed.Index && actual.Term >= flushed.Term && actual.Revision >= flushed.Revision;
        bool isConsistent = actual.Index != flushed.Index || actual == flushed;
        if (!isUpToDate || !isConsistent || actual.Incarnation != flushed.Incarnation)
            throw RocksError.Corrupt(
                directory, $"the files hold {actual}, but {flushed} had been flushed: a MANIFEST or table file has lost data");
    }
}
