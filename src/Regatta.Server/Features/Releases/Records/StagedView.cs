using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Records;

/// <summary>
/// A read snapshot of a staged table or ring table: its keys, and its hidden records (metadata that clients do not see). A command built
/// from the view applies only if the table is still at the view's revision. Not thread-safe.
/// </summary>
/// <remarks>
/// Hidden record 0 holds the <see cref="Decision"/> of a staged table, or the <see cref="RingState"/> of a ring. For a release with id N,
/// record N holds its changes, and record N + 1 holds their hashes if the release has failed.
/// </remarks>
internal sealed class StagedView(ITableReader table, Incarnation incarnation) : IDisposable
{
    private const long StateRecordId = 0;

    public ITableView KeyView { get; } = table.OpenView();

    // Keep the initializers in this order: KeyView, Epoch, HistoryBreakRevision. A forced promotion can happen between these reads. If
    // KeyView or Epoch is from after the promotion, then HistoryBreakRevision must be too.
    public SiteEpoch Epoch { get; } = table.Epoch;

    public long HistoryBreakRevision { get; } = table.Break.Revision;

    public StagedRevisionScheme Staging { get; } = table.RevisionScheme;

    public static HiddenRecord ToStateRecord(IMessage? state) => new(StateRecordId, state?.ToByteArray());

    public static TxnOp PutOrDelete(ByteString key, ByteString? value)
    {
        if (value is null)
            return new TxnOp.DeleteRange(KeyRange.Single(key.Memory), WantPrevious: false, WantCount: false);
        return new TxnOp.Put(key.Memory, value.Memory, WantPrevious: false);
    }

    /// <returns>Null if the table is not staged, or if this is a view of one of its rings.</returns>
    public Decision? ReadDecision()
    {
        if (!Staging.IsRingCopy && KeyView.GetHiddenRecord(StateRecordId) is { IsEmpty: false } record)
            return Decision.Parser.ParseFrom(record.Span);
        return null;
    }

    /// <summary>Reads a ring's release state. Valid only if this view shows a ring's copy of a staged table.</summary>
    public RingState ReadRingState() => RingState.Parser.ParseFrom(KeyView.GetHiddenRecord(StateRecordId).Span);

    public IReadOnlyList<ValueChange> ReadChanges(long releaseId) =>
        ReleaseChanges.Parser.ParseFrom(KeyView.GetHiddenRecord(releaseId).Span).Changes;

    public static long HashRecordId(long releaseId) => releaseId + 1;

    public ChangeHashes ReadHashes(long releaseId) => ChangeHashes.Parser.ParseFrom(KeyView.GetHiddenRecord(HashRecordId(releaseId)).Span);

    public ByteString? Get(ByteString key) =>
        KeyView.TryGet(key.Span, out _, out ReadOnlyMemory<byte> value) ? WireBytes.Wrap(value) : null;

    public ReleaseCommand CreateCommand(long revision, StagedRevisionScheme staging, ImmutableArray<HiddenRecord> records) =>
        new(incarnation, KeyView.Revision, revision, staging) { HiddenRecords = records };

    public void Dispose() => KeyView.Dispose();
}
