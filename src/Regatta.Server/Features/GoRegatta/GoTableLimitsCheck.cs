using System.Text;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Finds what Go Regatta accepts in a table, and this site would refuse after its promotion. Looks at the table's name, at its content, and
/// at the writes that are still in Go Regatta's log. Thread-safe.
/// </summary>
internal sealed class GoTableLimitsCheck(GoLeaderSiteClient leader, ServerOptions options)
{
    /// <summary>A little more than Go Regatta keeps by default.</summary>
    private const long MaxCheckedRevisions = 16_384;

    /// <summary>By default, Go Regatta loads a snapshot in batches of this size. It drops every record that fills a batch.</summary>
    private const int GoSnapshotBatchBytes = 3 << 20;

    private const int MaxShownKeyLength = 64;

    /// <returns>One sentence for each kind of finding, with what to do.</returns>
    /// <exception cref="LeaderSiteException">The leader site does not answer.</exception>
    public async Task<List<string>> FindWarningsAsync(ServedTable table, CancellationToken token)
    {
        ContentSummary content = await Task.Run(() => Summarize(table, token), token);
        List<string> warnings = [.. DescribeContent(content, table.RequestLimits)];
        warnings.AddRange((await FindRefusedWritesAsync(table, token)).Select(write => DescribeWrite(write, table.RequestLimits)));
        if (TableName.Validate(table.Name) is { } problem)
            warnings.Add($"access rules, placements and etcd.listen cannot name it, and it cannot be created or imported again: {problem}");
        return warnings;
    }

    private static ContentSummary Summarize(ServedTable table, CancellationToken token)
    {
        ContentSummary content = new();
        using ITableView view = table.Group.Reader.OpenView();
        using ITableCursor cursor = view.Scan(KeyRange.From(default));
        while (cursor.MoveNext())
        {
            token.ThrowIfCancellationRequested();
            content.Add(cursor.Key, cursor.ValueLength, table.RequestLimits);
        }

        return content;
    }

    private IEnumerable<string> DescribeContent(ContentSummary content, Limits limits)
    {
        if (content.LargeValues is { Count: > 0 } values)
            yield return $"values above the limit of {limits.MaxValueBytes} bytes: {values.Count}, up to {values.MaxBytes} bytes at key "
                + $"'{values.Key}'. They can be read, but not written again, unless you raise limits.max-value-bytes";
        if (content.LongKeys is { Count: > 0 } keys)
            yield return $"keys above the limit of {limits.MaxKeyBytes} bytes: {keys.Count}, up to {keys.MaxBytes} bytes at key "
                + $"'{keys.Key}'. Only ranges can read or delete them, unless you raise limits.max-key-bytes";
        if (content.HasEmptyKey)
            yield return "it has the empty key, which no request can read or write here; move its value to another key";
        if (content.LostByGoFollowers is { Count: > 0 } lost)
            yield return $"records of 3 MiB or more: {lost.Count}, such as key '{lost.Key}'. Follower sites that run Go Regatta lose them "
                + "when they fetch the table again, unless you first set their raft.max-in-mem-log-size to 16777216";
        if (content.Keys > options.MaxDeletedKeys)
            yield return $"it has {content.Keys} keys, and one request can delete at most {options.MaxDeletedKeys}; delete smaller ranges";
        if (TxnCostEstimator.ExceedsScanLimit(content.Keys, content.Bytes))
            yield return "it is too large for a transaction that writes to compare or read all of it; such ranges must stay within "
                + "64 MiB, or about 100,000 keys";
    }

    /// <summary>Returns the latest write of each kind that this site would refuse.</summary>
    private async Task<IEnumerable<RefusedWrite>> FindRefusedWritesAsync(ServedTable table, CancellationToken token)
    {
        SortedDictionary<ViolationKind, RefusedWrite> refused = [];
        long revision = table.Group.Reader.Revision;
        // Go Regatta does not say where its log begins, so halve the number of revisions until it has them all.
        bool isCompacted = true;
        for (long count = Math.Min(revision, MaxCheckedRevisions); count > 0 && isCompacted; count /= 2)
        {
            FeedPosition position = new(revision - count + 1, table.Incarnation, null);
            await foreach (PulledItem item in leader.PullAsync(table.Name, position, token))
            {
                isCompacted = item.Item is FeedItem.UseSnapshot;
                foreach (RevisionedCommand write in (item.Item as FeedItem.Commands)?.Items ?? [])
                {
                    if (CommandValidation.CheckLimits(write.Command, table.RequestLimits) is { } violation)
                        refused[violation.Kind] = new RefusedWrite(write.Revision, violation);
                }
            }
        }

        return refused.Values;
    }

    private static string DescribeWrite(RefusedWrite write, Limits limits)
    {
        string problem = write.Violation.Kind switch
        {
            ViolationKind.KeyTooLong or ViolationKind.RangeEndTooLong =>
                $"a key or range end has more than {limits.MaxKeyBytes} bytes; raise limits.max-key-bytes",
            ViolationKind.ValueTooLong => $"a value has more than {limits.MaxValueBytes} bytes; raise limits.max-value-bytes",
            ViolationKind.TooManyOperations => $"{write.Violation.Reason}; raise limits.max-txn-operations, unless that was a restore",
            _ => $"{write.Violation.Reason}; change the client",
        };
        return $"a write like that of revision {write.Revision} will be refused: {problem}";
    }

    private readonly record struct RefusedWrite(long Revision, RequestViolation Violation);

    /// <param name="Key">The start of the key that has <paramref name="MaxBytes"/>, safe to print.</param>
    private readonly record struct Excess(long Count, int MaxBytes, string Key)
    {
        public Excess With(ReadOnlySpan<byte> key, int bytes)
        {
            if (bytes > MaxBytes)
                return new Excess(Count + 1, bytes, Show(key));
            return this with { Count = Count + 1 };
        }

        private static string Show(ReadOnlySpan<byte> key) =>
            UntrustedText.SanitizeLine(Encoding.UTF8.GetString(key[..Math.Min(key.Length, MaxShownKeyLength)]));
    }

    private sealed class ContentSummary
    {
        public long Keys { get; private set; }

        public long Bytes { get; private set; }

        public bool HasEmptyKey { get; private set; }

        public Excess LongKeys { get; private set; }

        public Excess LargeValues { get; private set; }

        public Excess LostByGoFollowers { get; private set; }

        public void Add(ReadOnlySpan<byte> key, int valueBytes, Limits limits)
        {
            int bytes = key.Length + valueBytes;
            Keys++;
            Bytes += bytes;
            HasEmptyKey |= key.IsEmpty;
            if (key.Length > limits.MaxKeyBytes)
                LongKeys = LongKeys.With(key, key.Length);
            if (valueBytes > limits.MaxValueBytes)
                LargeValues = LargeValues.With(key, valueBytes);
            if (bytes >= GoSnapshotBatchBytes)
                LostByGoFollowers = LostByGoFollowers.With(key, bytes);
        }
    }
}
