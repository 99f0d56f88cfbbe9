using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using static Regatta.Server.Releases.Guards.Excerpt;

namespace Regatta.Server.Releases.Guards;

/// <summary>
/// Checks a release or hotfix against the release plan's guards: limits on deletions and growth, and JSON schemas for values. The plan must
/// already be validated. Each violation is returned as a message, which can quote values from the table.
/// </summary>
internal static class GuardRules
{
    // Growth up to this many bytes is always allowed. Percentages mean little for small values: "on" to "off" grows by 50%.
    private const int FreeValueGrowth = 64;
    private const int FreeTableGrowth = 4 << 10;

    // Keep lists of violations short. They are sent in the headers of error responses, and are stored with the release if the user
    // overrides the guards.
    private const int MostViolations = 20;
    private const int MostInAnError = 3;
    private const int ViolationLength = 250;

    /// <summary>Returns the guard violations of a set of changes. Evaluated lazily, so checking stops once the caller has enough.</summary>
    /// <param name="table">The table's number of keys and total size before the changes.</param>
    public static IAsyncEnumerable<string> ViolationsAsync(
        ReleasePlan plan, IReadOnlyList<ValueChange> changes, (long Keys, long Bytes) table, SchemaGuard schemas,
        CancellationToken cancellationToken) =>
        plan.Guards is not { } guards ? AsyncEnumerable.Empty<string>()
        : Deletions(guards, changes, table.Keys).Concat(Growth(guards, changes, table.Bytes)).ToAsyncEnumerable()
            .Concat(schemas.MismatchesAsync(plan, changes, cancellationToken));

    /// <summary>Truncates the list to <c>MostViolations</c> messages, and appends "and more" if any were dropped.</summary>
    public static async Task<string[]> LimitedAsync(IAsyncEnumerable<string> violations) =>
        Limited(await violations.Take(MostViolations + 1).ToArrayAsync(), MostViolations);

    /// <summary>
    /// Builds the error for a refused release or hotfix. The audit log records only an error's first line, so the violations start on the
    /// second line to keep the values that they quote out of that log.
    /// </summary>
    public static ServerException Refusal(string summary, IEnumerable<string> violations) =>
        ServerError.Precondition(string.Join("\n  ", Limited(violations, MostInAnError).Prepend(summary))).ToException();

    /// <exception cref="ServerException">The plan does not allow this hotfix.</exception>
    public static async Task CheckHotfixAsync(
        ReleasePlan plan, IReadOnlyList<Hotfix> keys, SchemaGuard schemas, CancellationToken cancellationToken)
    {
        if (keys.Count == 0)
            throw ServerError.Invalid("the hotfix is empty; name at least one key").ToException();
        if (keys.CountBy(static fix => fix.Key).FirstOrDefault(static key => key.Value > 1).Key is { } repeated)
            throw ServerError.Invalid(
                $"the hotfix names a key twice; remove the duplicate of this key:\n  {Quoted(repeated)}").ToException();
        if (plan.HotfixKeys.Count == 0)
            throw Refusal("the plan allows no hotfixes; use a release, or add hotfix-keys to the plan", []);
        if (keys.FirstOrDefault(fix => !plan.HotfixKeys.Any(prefix => fix.Key.Span.StartsWith(prefix.Span))) is { } outside)
        {
            throw Refusal(
                "a hotfix can only change keys under the plan's hotfix-keys; use a release instead",
                [$"{Quoted(outside.Key)} does not start with {string.Join(" or ", plan.HotfixKeys.Select(Quoted))}"]);
        }

        ValueChange[] changes = [.. keys.Select(static fix => ReleaseMessages.Change(fix.Key, before: null, fix.NewValue()))];
        if (await LimitedAsync(schemas.MismatchesAsync(plan, changes, cancellationToken)) is [_, ..] violations)
            throw Refusal("a guard refused the hotfix; correct the value", violations);
    }

    private static string[] Limited(IEnumerable<string> violations, int most) =>
        [.. violations.Take(most + 1).Select((text, index) => index < most ? Of(text, ViolationLength) : "and more")];

    private static IEnumerable<string> Deletions(ReleaseGuards guards, IReadOnlyList<ValueChange> changes, long keys)
    {
        long deleted = changes.Counts().Deleted;
        if (guards.HasMaxDeletedPercent && Exceeds(deleted, keys, guards.MaxDeletedPercent))
            yield return $"the release deletes {deleted} of {keys} keys; max-deleted is {guards.MaxDeletedPercent}%";
    }

    private static IEnumerable<string> Growth(ReleaseGuards guards, IReadOnlyList<ValueChange> changes, long bytes)
    {
        if (!guards.HasMaxGrowthPercent)
            yield break;
        uint percent = guards.MaxGrowthPercent;
        long growth = changes.Sum(static change => Size(change.Key, change.NewValue()) - Size(change.Key, change.OldValue()));
        if (bytes > 0 && growth > FreeTableGrowth && Exceeds(growth, bytes, percent))
            yield return $"the table grows from {bytes} to {bytes + growth} bytes; max-growth is {percent}%";
        foreach (ValueChange change in changes.Where(static change => change.HasBefore))
        {
            (int before, int after) = (change.Before.Length, change.After.Length);
            if (after - before > FreeValueGrowth && Exceeds(after - before, before, percent))
                yield return $"{Quoted(change.Key)} grows from {before} to {after} bytes; max-growth is {percent}%";
        }

        static long Size(ByteString key, ByteString? value) => value is null ? 0 : key.Length + value.Length;
    }

    private static bool Exceeds(long part, long whole, uint percent) => part * 100 > (Int128)whole * percent;
}
