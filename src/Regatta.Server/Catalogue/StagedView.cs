using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Catalogue;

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
    private const long StateRecord = 0;

    public ITableView Keys { get; } = table.OpenView();

    // Keep the initializers in this order: Keys, Epoch, Break. A forced promotion can happen between these reads. If Keys or Epoch is from
    // after the promotion, then Break (the revision of the latest history break) must be too.
    public SiteEpoch Epoch { get; } = table.Epoch;

    public long Break { get; } = table.Break.Revision;

    public Staging Staging { get; } = table.Staging;

    public static HiddenRecord RecordOf(IMessage? state) => new(StateRecord, state?.ToByteArray());

    /// <summary>Builds a transaction operation that puts or deletes a key.</summary>
    /// <param name="value">The new value, or null to delete the key.</param>
    public static TxnOp Write(ByteString key, ByteString? value) => value is null
        ? new TxnOp.DeleteRange(KeyRange.Single(key.Memory), WantPrevious: false, WantCount: false)
        : new TxnOp.Put(key.Memory, value.Memory, WantPrevious: false);

    /// <summary>Reads the record that says what each ring should contain.</summary>
    /// <returns>Null if the table is not staged, or if this is a view of one of its rings.</returns>
    public Decision? ReadDecision() =>
        !Staging.IsRing && Keys.GetHidden(StateRecord) is { IsEmpty: false } record ? Decision.Parser.ParseFrom(record.Span) : null;

    /// <summary>Reads a ring's release state. Valid only if this view shows a ring's copy of a staged table.</summary>
    public RingState ReadRingState() => RingState.Parser.ParseFrom(Keys.GetHidden(StateRecord).Span);

    public IReadOnlyList<ValueChange> ReadChanges(long release) => ReleaseChanges.Parser.ParseFrom(Keys.GetHidden(release).Span).Changes;

    public static long HashRecord(long release) => release + 1;

    public ChangeHashes ReadHashes(long release) => ChangeHashes.Parser.ParseFrom(Keys.GetHidden(HashRecord(release)).Span);

    /// <summary>Returns the key's value, or null if the key does not exist.</summary>
    public ByteString? Get(ByteString key) => Keys.TryGet(key.Span, out _, out ReadOnlyMemory<byte> value) ? WireBytes.Bytes(value) : null;

    public ReleaseCommand Command(long revision, Staging staging, ImmutableArray<HiddenRecord> records) =>
        new(incarnation, Keys.Revision, revision, staging) { Records = records };

    public void Dispose() => Keys.Dispose();
}
