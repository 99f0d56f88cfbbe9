namespace Regatta.Protocol.Sessions;

// A token that is full drops tables, and says so with two more entries for that deployment. A table without an entry can then have any
// revision, so a node must catch up with its leader site before it serves that table.
public sealed partial class SessionToken
{
    // Its entry has the latest epoch of all dropped tables, so that FindLatestEpoch does not go back.
    private static readonly ulong LatestEpochHash = HashName("\0dropped"u8);

    // The revision of its entry is the result of FindDroppedEpoch.
    private static readonly ulong DroppedEpochHash = HashName("\0dropped in epoch"u8);

    /// <summary>Whether <see cref="FindLowest"/> might find anything.</summary>
    internal bool HasLowestRevisions => _tables.Keys.Any(key => _tables.ContainsKey(key with { NameHash = ~key.NameHash }));

    /// <summary>Whether the session might have seen a table, although the token has no entry for it.</summary>
    internal bool MayHaveDropped(Guid history, ReadOnlySpan<byte> table) => HasDropped(history) && Find(history, table) is null;

    /// <summary>Any forced promotion after this epoch might have discarded what the session has seen of a dropped table.</summary>
    internal long? FindDroppedEpoch(Guid history) =>
        _tables.TryGetValue(new TableKey(history, DroppedEpochHash), out SeenTable marker) ? marker.Revision : null;

    /// <summary>Records that the client has been told about a forced promotion.</summary>
    internal SessionToken WithDroppedEpoch(Guid history, long epoch) => new(new SortedList<TableKey, SeenTable>(_tables)
    {
        [new TableKey(history, DroppedEpochHash)] = new SeenTable(history, SeenTable.NoIncarnation, epoch),
    });

    /// <summary>Drops other tables until <see cref="HasRoomFor"/> is true, or none is left.</summary>
    internal SessionToken WithRoomFor(Guid history, ReadOnlySpan<byte> table) =>
        ShortenTo(MaxEncodedBytes - (Find(history, table) is null ? MaxBytesPerTable : MaxBytesPerUpdate), HashName(table));

    /// <summary>Drops tables if a merge has made the token longer than <see cref="MaxLength"/>.</summary>
    internal SessionToken WithinMaxLength() => ShortenTo(MaxEncodedBytes, keptHash: 0);

    private static bool IsDropMarker(TableKey key) => key.NameHash == LatestEpochHash || key.NameHash == DroppedEpochHash;

    private static bool IsTable(KeyValuePair<TableKey, SeenTable> entry) =>
        entry.Value.Number != SeenTable.NoIncarnation && !IsDropMarker(entry.Key);

    /// <summary>A token that lacks a table might have dropped a higher revision than the other token has.</summary>
    private static void DropTablesUnknownTo(SessionToken token, SortedList<TableKey, SeenTable> merged)
    {
        if (!token._tables.Keys.Any(IsDropMarker))
            return;
        TableKey[] unknown = [.. merged.Where(IsTable).Select(static entry => entry.Key).Where(key => !token._tables.ContainsKey(key))];
        foreach (TableKey key in unknown.Where(key => token.HasDropped(key.History)))
            Drop(key, merged);
    }

    private static void Drop(TableKey key, SortedList<TableKey, SeenTable> entries)
    {
        long epoch = entries[key].Epoch;
        entries.Remove(key);
        entries.Remove(key with { NameHash = ~key.NameHash });
        entries.TryAdd(key with { NameHash = DroppedEpochHash }, new SeenTable(key.History, SeenTable.NoIncarnation, epoch));
        TableKey latest = key with { NameHash = LatestEpochHash };
        long latestEpoch = Math.Max(epoch, entries.GetValueOrDefault(latest).Epoch);
        entries[latest] = new SeenTable(key.History, Number: 1, Revision: 0) { Epoch = latestEpoch };
    }

    private bool HasDropped(Guid history) => _tables.ContainsKey(new TableKey(history, DroppedEpochHash));

    /// <summary>A token does not know which table was used last. The order by distance from the kept one favours none.</summary>
    private SessionToken ShortenTo(int maxBytes, ulong keptHash)
    {
        if (_encodedSize <= maxBytes)
            return this;
        Queue<TableKey> candidates = new(_tables
            .Where(entry => IsTable(entry) && entry.Key.NameHash != keptHash)
            .OrderBy(entry => (entry.Value.Epoch, unchecked(entry.Key.NameHash - keptHash)))
            .Select(static entry => entry.Key));
        SessionToken token = this;
        while (token._encodedSize > maxBytes && candidates.Count > 0)
        {
            SortedList<TableKey, SeenTable> entries = new(token._tables);
            int count = Math.Clamp((token._encodedSize - maxBytes) / MaxBytesPerTable, 1, candidates.Count);
            for (int i = 0; i < count; i++)
                Drop(candidates.Dequeue(), entries);
            token = new SessionToken(entries);
        }

        return token;
    }
}
