using System.Collections;
using DotNext.IO;
using DotNext.IO.Log;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

internal readonly struct StoredLogEntry(in StoredEntry entry) : IRaftLogEntry
{
    private readonly StoredEntry _entry = entry;

    public long Term => _entry.Term;

    public bool IsConfiguration => _entry.IsConfiguration;

    bool IDataTransferObject.IsReusable => true;

    long? IDataTransferObject.Length => _entry.Payload.Length;

    public bool TryGetMemory(out ReadOnlyMemory<byte> memory)
    {
        memory = _entry.Payload;
        return true;
    }

    public ValueTask WriteToAsync<TWriter>(TWriter writer, CancellationToken token)
        where TWriter : IAsyncBinaryWriter => writer.Invoke(_entry.Payload, token);
}

/// <summary>
/// Presents the result of one log read to DotNext as a list. The list can end early because of the size limit, or extend past the requested
/// range to help a follower catch up.
/// </summary>
/// <param name="from">The index of the first entry.</param>
/// <param name="to">The last requested index; less than <c>from</c> if the requested range was empty.</param>
internal sealed class EntryBatch(List<StoredEntry> entries, long from, long to) : IReadOnlyList<StoredLogEntry>
{
    public long RequestedEnd => to;

    /// <summary>Whether the read stopped before the end of the requested range, because of its size limit.</summary>
    public bool IsPartial => from + entries.Count <= to;

    public int Count => entries.Count;

    public StoredLogEntry this[int index] => new(entries[index]);

    public IEnumerator<StoredLogEntry> GetEnumerator() => entries.Select(static entry => new StoredLogEntry(entry)).GetEnumerator();

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
}

/// <summary>
/// An empty placeholder that DotNext gets when it reads compacted entries for a follower. The snapshot itself is transferred separately.
/// </summary>
/// <param name="term">Term of the last compacted entry.</param>
internal readonly struct SnapshotEntry(long term) : IRaftLogEntry
{
    public long Term => term;

    bool ILogEntry.IsSnapshot => true;

    bool IDataTransferObject.IsReusable => true;

    long? IDataTransferObject.Length => 0;

    public bool TryGetMemory(out ReadOnlyMemory<byte> memory)
    {
        memory = default;
        return true;
    }

    public ValueTask WriteToAsync<TWriter>(TWriter writer, CancellationToken token)
        where TWriter : IAsyncBinaryWriter => default;
}

/// <summary>A batch of client writes that this node proposes to DotNext as one log entry, with a link to the waiting callers.</summary>
/// <param name="term">The term in which this node believes that it is the leader.</param>
internal sealed class ProposalLogEntry(long term, ReadOnlyMemory<byte> payload, ProposedEntry proposal) : IRaftLogEntry
{
    public long Term => term;

    /// <summary>The log keeps this object with the entry, so that the callers get their results when the entry is applied.</summary>
    public ProposedEntry Proposal => proposal;

    bool IDataTransferObject.IsReusable => true;

    long? IDataTransferObject.Length => payload.Length;

    public bool TryGetMemory(out ReadOnlyMemory<byte> memory)
    {
        memory = payload;
        return true;
    }

    public ValueTask WriteToAsync<TWriter>(TWriter writer, CancellationToken token)
        where TWriter : IAsyncBinaryWriter => writer.Invoke(payload, token);
}
