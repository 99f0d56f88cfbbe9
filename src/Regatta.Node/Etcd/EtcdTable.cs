using System.Buffers.Binary;
using System.IO.Hashing;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>The table of one etcd port: for etcd's clients it is a whole etcd. Thread-safe.</summary>
internal sealed class EtcdTable(string name, ServedTables tables, SiteLeadership leadership, long nodeId, CallDeadlines deadlines, TimeProvider time)
{
    public static readonly Rejection NotThere = new(StatusCode.Unavailable, "the table of this port does not exist yet");

    private static readonly TimeSpan LookAgain = TimeSpan.FromMilliseconds(10);

    public string Name => name;

    /// <summary>The name, as requests have it.</summary>
    public ByteString Key { get; } = ByteString.CopyFromUtf8(name);

    /// <summary>
    /// The table, at revision 1 or later: etcd's clients take 0 for "not set". A new table takes its first revision for that, once, whichever node is called first.
    /// </summary>
    /// <exception cref="RpcException">It does not exist, or is not served.</exception>
    public async ValueTask<ServedTable> OpenAsync(CallDeadline deadline)
    {
        ServedTable table = Find();
        if (table.Group.Reader.Revision == 0 && leadership.Accepts(table))
        {
            ProposalOutcome outcome = await table.Group.ProposeAsync(new ReplicatedBatch(table.Incarnation, 0, [new DummyCommand()]), deadline.Token);
            if (outcome.Result is null)
                throw EtcdErrors.Proposal(outcome, deadline);
        }

        return table;
    }

    /// <exception cref="NotLeadingException">Another site accepts writes to the table.</exception>
    public async ValueTask<ServedTable> OpenToWriteAsync(CallDeadline deadline) =>
        await OpenAsync(deadline) is var table && leadership.Accepts(table) ? table : throw new NotLeadingException();

    /// <inheritdoc cref="OpenToWriteAsync"/>
    public void ThrowUnlessAccepted(ServedTable table)
    {
        if (!leadership.Accepts(table))
            throw new NotLeadingException();
    }

    /// <summary>0: the table does not exist yet.</summary>
    public long Revision => tables.Snapshot.TryGet(Key.Span, out ServedTable? table) ? table.Group.Reader.Revision : 0;

    /// <exception cref="RpcException">It does not exist, or is not served.</exception>
    public void ThrowUnlessServed() => Find();

    /// <summary>The header for other sites, with the newest revision, after a call that may have written.</summary>
    public Protocol.V1.ResponseHeader SiteHeader()
    {
        ServedTable table = tables.GetAfterWrite(Key);
        return table.Header(table.Group.Reader.Revision);
    }

    /// <summary>See <see cref="CompactCommand"/>.</summary>
    public long Compacted => Find().Group.Reader.Compacted;

    /// <summary>Completes when reads at earlier revisions are refused here, too, or at the call's deadline: the compaction is done in any case.</summary>
    public async Task CompactedAsync(long revision, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        while (tables.GetAfterWrite(Key).Group.Reader.Compacted < revision && !deadline.Token.IsCancellationRequested)
            await Task.Delay(LookAgain, time, deadline.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    /// <summary>Completes when this node has applied that the key was deleted.</summary>
    public async Task GoneAsync(KeyValue key, CancellationToken cancellationToken)
    {
        while (true)
        {
            ServedTable table = Find();
            long revision = table.Group.Reader.Revision;
            PointRead now = table.Group.Reader.Get(key.Key.Span, withValue: false);
            // This node may not have the key yet.
            if (now.Found ? now.Header.CreateRevision > key.CreateRevision : revision >= key.CreateRevision)
                return;
            await table.Group.WaitForRevisionAsync(revision + 1, cancellationToken);
        }
    }

    /// <summary>Completes when this node has applied a revision.</summary>
    public Task ReachesAsync(long revision, CancellationToken cancellationToken) => Find().Group.WaitForRevisionAsync(revision, cancellationToken).AsTask();

    /// <summary>The header of an answer that shows the newest revision.</summary>
    public ResponseHeader Header()
    {
        ServedTable table = Find();
        return Header(table, table.Group.Reader.Revision);
    }

    public ResponseHeader Header(long revision) => Header(Find(), revision);

    /// <param name="revision">That the answer shows.</param>
    public ResponseHeader Header(ServedTable table, long revision) =>
        new() { ClusterId = Cluster(table.Incarnation), MemberId = (ulong)nodeId, Revision = revision, RaftTerm = (ulong)table.Group.Term };

    /// <summary>The same at every site: their revisions are comparable.</summary>
    private static ulong Cluster(Incarnation incarnation)
    {
        Span<byte> bytes = stackalloc byte[24];
        incarnation.History.TryWriteBytes(bytes);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[16..], incarnation.Number);
        return XxHash3.HashToUInt64(bytes) | 1;
    }

    private ServedTable Find()
    {
        try
        {
            return tables.Get(Key);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.NotFound)
        {
            throw NotThere.ToException();
        }
    }
}
