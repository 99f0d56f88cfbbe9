using DotNext.IO;
using DotNext.IO.Log;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <param name="record">A <see cref="LogRecord"/> without its checksum; a slice of the received message, not a copy.</param>
internal readonly struct ReceivedEntry(ReadOnlyMemory<byte> record) : IRaftLogEntry
{
    public long Term => LogRecord.ReadTermFromContent(record.Span);

    public bool IsConfiguration => LogRecord.IsConfigurationContent(record.Span);

    public ReadOnlyMemory<byte> Payload => record[LogRecord.ContentBytes(0)..];

    /// <summary>The entry's record without its checksum, in the same form that <see cref="EntryLog.ReadContent"/> returns.</summary>
    public ReadOnlyMemory<byte> Content => record;

    bool IDataTransferObject.IsReusable => true;

    long? IDataTransferObject.Length => Payload.Length;

    public bool TryGetMemory(out ReadOnlyMemory<byte> memory)
    {
        memory = Payload;
        return true;
    }

    public ValueTask WriteToAsync<TWriter>(TWriter writer, CancellationToken token)
        where TWriter : IAsyncBinaryWriter => writer.Invoke(Payload, token);
}

internal sealed class ReceivedEntries(ReceivedEntry[] entries) : ILogEntryProducer<ReceivedEntry>
{
    private int _nextPosition;

    public long RemainingCount => entries.Length - _nextPosition;

    public ReceivedEntry Current => entries[_nextPosition - 1];

    public ValueTask<bool> MoveNextAsync()
    {
        bool hasNext = _nextPosition < entries.Length;
        if (hasNext)
            _nextPosition++;
        return new ValueTask<bool>(hasNext);
    }

    public ValueTask DisposeAsync() => default;
}
