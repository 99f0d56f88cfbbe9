using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Reads and writes a table's <c>AppliedState</c> (last applied Raft entry and revision) in its meta column family. Written when the table
/// is created and with every batch.
/// </summary>
internal static class AppliedStateStorage
{
    /// <param name="hasHistory">Whether the index of old key versions is complete up to the state's revision.</param>
    internal static void Put(TableBatch batch, in AppliedState state, bool hasHistory)
    {
        batch.PutRaw(Family.Meta, MetaRecord.AppliedKey, AppliedStateCodec.Encode(
            stackalloc byte[AppliedStateCodec.MaxEncodedBytes], state, hasHistory));
    }

    /// <summary>
    /// Returns whether the index of old key versions is complete, as recorded by the latest <see cref="Put"/>. The caller must keep the
    /// database open.
    /// </summary>
    internal static bool IsHistoryIndexComplete(TableDatabase database)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointReadOptions, MetaRecord.AppliedKey);
        return stored.Found && AppliedStateCodec.HasHistory(stored.Bytes);
    }

    /// <summary>Reads from the snapshot in the read options, if there is one. The caller must keep the database open.</summary>
    internal static AppliedState Read(TableDatabase database, nint readOptions)
    {
        using PinnedValue stored = database.Get(Family.Meta, readOptions, MetaRecord.AppliedKey);
        return Decode(stored, database.Directory);
    }

    /// <summary>Reads the applied state as of the last flush. The caller must keep the database open.</summary>
    internal static AppliedState ReadPersisted(TableDatabase database)
    {
        using PinnedValue stored = database.GetPersisted(Family.Meta, MetaRecord.AppliedKey);
        return Decode(stored, database.Directory);
    }

    internal static AppliedState Decode(in PinnedValue stored, string directory)
    {
        if (!stored.Found) throw RocksError.Corrupt(directory, "the applied state is missing");
        if (!AppliedStateCodec.TryDecode(stored.Bytes, out AppliedState state))
            throw FormatError.Of(directory, "meta", MetaRecord.AppliedKey, "(applied state) is damaged");
        return state;
    }
}
