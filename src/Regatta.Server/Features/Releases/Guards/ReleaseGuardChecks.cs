using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using static Regatta.Server.Features.Releases.Guards.TextExcerpt;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>The plan must already be validated. Each violation is returned as a message, which can quote values from the table.</summary>
internal static class ReleaseGuardChecks
{
    // Growth up to this many bytes is always allowed. Percentages mean little for small values: "on" to "off" grows by 50%.
    private const int ExemptValueGrowthBytes = 64;
    private const int ExemptTableGrowthBytes = 4 << 10;

    // Keep lists of violations short. They are sent in the headers of error responses, and are stored with the release if the user
    // overrides the guards.
    private const int MaxListedViolations = 20;
    private const int MaxViolationsPerError = 3;
    private const int MaxViolationLength = 250;

    /// <summary>Evaluated lazily, so checking stops once the caller has enough.</summary>
    /// <param name="table">The table's number of keys and total size before the changes.</param>
    public static IAsyncEnumerable<string> FindViolationsAsync(
        ReleasePlan plan, IReadOnlyList<ValueChange> changes, (long Keys, long Bytes) table, SchemaGuard schemas,
        CancellationToken cancellationToken)
    {
        if (plan.Guards is not { } guards)
            return AsyncEnumerable.Empty<string>();
        return CheckDeletions(guards, changes, table.Keys).Concat(CheckGrowth(guards, changes, table.Bytes)).ToAsyncEnumerable()
            .Concat(schemas.FindMismatchesAsync(plan, changes, cancellationToken));
    }

    public static async Task<string[]> TruncateListAsync(IAsyncEnumerable<string> violations) =>
        TruncateList(await violations.Take(MaxListedViolations + 1).ToArrayAsync(), MaxListedViolations);

    /// <summary>
    /// The audit log records only an error's first line, so the violations start on the second line to keep the values that they quote out
    /// of that log.
    /// </summary>
    public static ServerException ViolationError(string summary, IEnumerable<string> violations) =>
        ServerError.FailedPrecondition(string.Join("\n  ", TruncateList(violations, MaxViolationsPerError).Prepend(summary))).ToException();

    /// <exception cref="ServerException">The plan does not allow this hotfix.</exception>
    public static async Task CheckHotfixAsync(
        ReleasePlan plan, IReadOnlyList<Hotfix> keys, SchemaGuard schemas, CancellationToken cancellationToken)
    {
        if (keys.Count == 0)
            throw ServerError.Invalid("the hotfix is empty; name at least one key").ToException();
        if (keys.CountBy(static fix => fix.Key).FirstOrDefault(static key => key.Value > 1).Key is { } duplicate)
            throw ServerError.Invalid(
                $"the hotfix names a key twice; remove the duplicate of this key:\n  {Quoted(duplicate)}").ToException();
        if (plan.HotfixKeys.Count == 0)
            throw ViolationError("the plan allows no hotfixes; use a release, or add hotfix-keys to the plan", []);
        if (keys.FirstOrDefault(fix => !plan.HotfixKeys.Any(prefix => fix.Key.Span.StartsWith(prefix.Span))) is { } disallowed)
        {
            throw ViolationError(
                "a hotfix can only change keys under the plan's hotfix-keys; use a release instead",
                [$"{Quoted(disallowed.Key)} does not start with {string.Join(" or ", plan.HotfixKeys.Select(Quoted))}"]);
        }

        ValueChange[] changes =
            [.. keys.Select(static fix => ReleaseMessageExtensions.CreateChange(fix.Key, before: null, fix.NewValue()))];
        if (await TruncateListAsync(schemas.FindMismatchesAsync(plan, changes, cancellationToken)) is [_, ..] violations)
            throw ViolationError("a guard refused the hotfix; correct the value", violations);
    }

    private static string[] TruncateList(IEnumerable<string> violations, int maxCount) =>
        [.. violations.Take(maxCount + 1).Select((text, index) => index < maxCount ? Truncate(text, MaxViolationLength) : "and more")];

    private static IEnumerable<string> CheckDeletions(ReleaseGuards guards, IReadOnlyList<ValueChange> changes, long keys)
    {
        long deleted = changes.CountChanges().Deleted;
        if (guards.HasMaxDeletedPercent && ExceedsPercent(deleted, keys, guards.MaxDeletedPercent))
            yield return $"the release deletes {deleted} of {keys} keys; max-deleted is {guards.MaxDeletedPercent}%";
    }

    private static IEnumerable<string> CheckGrowth(ReleaseGuards guards, IReadOnlyList<ValueChange> changes, long bytes)
    {
        if (!guards.HasMaxGrowthPercent)
            yield break;
        uint percent = guards.MaxGrowthPercent;
        long growth = changes.Sum(static change => Size(change.Key, change.NewValue()) - Size(change.Key, change.OldValue()));
        if (bytes > 0 && growth > ExemptTableGrowthBytes && ExceedsPercent(growth, bytes, percent))
            yield return $"the table grows from {bytes} to {bytes + growth} bytes; max-growth is {percent}%";
        foreach (ValueChange change in changes.Where(static change => change.HasBefore))
        {
            (int before, int after) = (change.Before.Length, change.After.Length);
            if (after - before > ExemptValueGrowthBytes && ExceedsPercent(after - before, before, percent))
                yield return $"{Quoted(change.Key)} grows from {before} to {after} bytes; max-growth is {percent}%";
        }

        static long Size(ByteString key, ByteString? value) => value is null ? 0 : key.Length + value.Length;
    }

    private static bool ExceedsPercent(long part, long whole, uint percent) => part * 100 > (Int128)whole * percent;
}
