using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Catalogue;

/// <summary>
/// The keys and hidden records of a staged table or a ring, at one revision. A command made from it applies only at that revision.
/// Not thread-safe.
/// </summary>
/// <remarks>
/// Hidden record 0 is the <see cref="Decision"/> of a staged table, or the <see cref="RingState"/> of a ring. The record with a release's
/// id has its changes, and the next one their hashes, if the release has failed.
/// </remarks>
internal sealed class StagedView(ITableReader table, Incarnation incarnation) : IDisposable
{
    private const long StateRecord = 0;

    public ITableView Keys { get; } = table.OpenView();

    // These are read after the view, in this order. If a forced promotion comes in between, it shows in the break.
    public SiteEpoch Epoch { get; } = table.Epoch;

    public long Break { get; } = table.Break.Revision;

    public Staging Staging { get; } = table.Staging;

    public static HiddenRecord RecordOf(IMessage? state) => new(StateRecord, state?.ToByteArray());

    /// <param name="value">Null deletes the key.</param>
    public static TxnOp Write(ByteString key, ByteString? value) => value is null
        ? new TxnOp.DeleteRange(KeyRange.Single(key.Memory), WantPrevious: false, WantCount: false)
        : new TxnOp.Put(key.Memory, value.Memory, WantPrevious: false);

    /// <returns>Null if this is a ring, or the table is not staged.</returns>
    public Decision? ReadDecision() =>
        !Staging.IsRing && Keys.GetHidden(StateRecord) is { IsEmpty: false } record ? Decision.Parser.ParseFrom(record.Span) : null;

    /// <summary>Only for a ring.</summary>
    public RingState ReadRingState() => RingState.Parser.ParseFrom(Keys.GetHidden(StateRecord).Span);

    public IReadOnlyList<ValueChange> ReadChanges(long release) => ReleaseChanges.Parser.ParseFrom(Keys.GetHidden(release).Span).Changes;

    public static long HashRecord(long release) => release + 1;

    public ChangeHashes ReadHashes(long release) => ChangeHashes.Parser.ParseFrom(Keys.GetHidden(HashRecord(release)).Span);

    /// <returns>Null if the key does not exist.</returns>
    public ByteString? Get(ByteString key) => Keys.TryGet(key.Span, out _, out ReadOnlyMemory<byte> value) ? WireBytes.Bytes(value) : null;

    public ReleaseCommand Command(long revision, Staging staging, ImmutableArray<HiddenRecord> records) =>
        new(incarnation, Keys.Revision, revision, staging) { Records = records };

    public void Dispose() => Keys.Dispose();
}
