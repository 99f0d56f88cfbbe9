using Regatta.Protocol.V1Ext;
using AccessRule = Regatta.Server.Access.AccessRule;

namespace Regatta.Server.Features.Quotas;

/// <summary>The checks of a quota that need no state. Each returns null if the quota is valid.</summary>
public static class QuotaValidation
{
    private const int MaxIdentityLength = 512;
    private const string NegativeLimit = "a limit cannot be negative; use 0 to remove the limit";
    private const string InnerStar = "a pattern can have * only at its end, as in tenant-*";

    public static string? FindProblem(SizeQuota quota)
    {
        if (quota.MaxBytes < 0)
            return NegativeLimit;
        if (StagedTableNames.IsDraftOrRing(quota.Table))
        {
            return "cannot set a quota on a draft or a ring table; "
                + $"set the quota on '{StagedTableNames.TableOf(quota.Table)}' instead, and it will apply to the draft too";
        }

        if (HasInnerStar(quota.Table) && quota.MaxBytes > 0)
            return InnerStar;
        if (quota.Table is [_, .., '*'] && TableName.Validate(quota.Table[..^1]) is { } problem)
            return $"table must be a table's name, a prefix followed by *, or *: {problem}";
        return null;
    }

    public static string? FindProblem(WriteRate rate)
    {
        if (rate.WritesPerSecond < 0 || rate.BytesPerSecond < 0)
            return NegativeLimit;
        if (rate.Who.Length is 0 or > MaxIdentityLength || rate.Who.Any(char.IsControl))
            return $"the identity must have 1 to {MaxIdentityLength} characters, and no control characters";
        if (rate.Who.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal))
            return "a write rate limit cannot apply to a group; name one identity, or * for all identities";
        bool isRemoval = rate is { WritesPerSecond: 0, BytesPerSecond: 0 };
        return HasInnerStar(rate.Who) && !isRemoval ? InnerStar : null;
    }

    private static bool HasInnerStar(string subject) => subject is [.. var start, _] && start.Contains('*', StringComparison.Ordinal);
}
