using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Node.Options;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Administration;

/// <summary>The changes that make a site equal to a file. Immutable.</summary>
internal sealed class AdminPlan
{
    private readonly Dictionary<(string, string, ByteString), AccessRule> _currentRules;
    private readonly Dictionary<string, SizeQuota> _currentSizes;
    private readonly Dictionary<string, WriteRate> _currentRates;
    private readonly List<string> _notes = [];

    /// <param name="prunes">Whether to remove what the file lacks, in the sections that it has.</param>
    public AdminPlan(AdminState site, AdminState file, bool prunes)
    {
        _currentRules = site.Rules!.ToDictionary(ScopeOf);
        _currentSizes = site.Sizes!.ToDictionary(static quota => quota.Table);
        _currentRates = site.Rates!.ToDictionary(static rate => rate.Who);
        NewTables = [.. file.Tables?.Except(site.Tables!) ?? []];
        Grants = [.. file.Rules?.Where(rule => !rule.Equals(_currentRules.GetValueOrDefault(ScopeOf(rule)))) ?? []];
        SizeQuota[] sizes = [.. file.Sizes?.Where(quota => quota.MaxBytes != (FindSize(quota.Table)?.MaxBytes ?? 0)) ?? []];
        WriteRate[] rates = [.. file.Rates?.Where(rate => !rate.Equals(FindRate(rate.Who) ?? NoRate(rate.Who))) ?? []];

        string[] extraTables = FindExtra(site.Tables!, file.Tables, static name => name);
        AccessRule[] extraRules = FindExtra(site.Rules!, file.Rules, ScopeOf);
        SizeQuota[] extraSizes = FindExtra(site.Sizes!, file.Sizes, static quota => quota.Table);
        WriteRate[] extraRates = FindExtra(site.Rates!, file.Rates, static rate => rate.Who);
        DeletedTables = prunes ? extraTables : [];
        Revocations = prunes ? [.. extraRules.Where(static rule => !IsForSite(rule))] : [];
        Sizes = prunes ? [.. sizes, .. extraSizes.Select(static quota => new SizeQuota { Table = quota.Table })] : sizes;
        Rates = prunes ? [.. rates, .. extraRates.Select(static rate => NoRate(rate.Who))] : rates;
        FinalRules = [.. site.Rules!.ExceptBy(Revocations.Concat(Grants).Select(ScopeOf), ScopeOf), .. Grants];

        int extraCount = extraTables.Length + extraRules.Count(static rule => !IsForSite(rule)) + extraSizes.Length + extraRates.Length;
        if (!prunes && extraCount > 0)
            _notes.Add($"keeping what the file lacks ({extraCount} in all); --prune removes it");
        // `site invite` adds such rules, and a site would stop replicating without them.
        foreach (AccessRule rule in extraRules.Where(rule => prunes && IsForSite(rule)))
            _notes.Add($"keeping {Describe(rule)}, because a site needs it; use `regatta site forget` or `regatta access revoke`");
        if (_currentRules.Count == 0 && Grants.Length > 0)
            _notes.Add("the first rule turns access control on, and deletes all tokens but the one that you are using");
    }

    public string[] NewTables { get; }

    public string[] DeletedTables { get; }

    public AccessRule[] Grants { get; }

    public AccessRule[] Revocations { get; }

    /// <summary>A size of 0 removes the quota.</summary>
    public SizeQuota[] Sizes { get; }

    /// <summary>A rate without limits removes the entry.</summary>
    public WriteRate[] Rates { get; }

    /// <summary>All rules after the changes.</summary>
    public AccessRule[] FinalRules { get; }

    public int ChangeCount => NewTables.Length + DeletedTables.Length + Grants.Length + Revocations.Length + Sizes.Length + Rates.Length;

    /// <summary>A site has at most one rule for each scope.</summary>
    public static (string Who, string Tables, ByteString Prefix) ScopeOf(AccessRule rule) => (rule.Who, rule.Tables, rule.Prefix);

    /// <summary>Describes everything but the deletion of tables.</summary>
    public IEnumerable<string> Describe() =>
    [
        .. NewTables.Select(static name => $"create table {name}"),
        .. Sizes.Select(quota => DescribeLimit(QuotaText.TableSizeKind, quota.Table, Format(FindSize(quota.Table)), Format(quota))),
        .. Rates.Select(rate => DescribeLimit(QuotaText.WriteRateKind, rate.Who, Format(FindRate(rate.Who)), Format(rate))),
        .. Grants.Select(DescribeGrant),
        .. Revocations.Select(static rule => $"revoke {Describe(rule)}"),
        .. _notes,
    ];

    private static T[] FindExtra<T, TKey>(IEnumerable<T> site, IEnumerable<T>? file, Func<T, TKey> keyOf) =>
        file is null ? [] : [.. site.ExceptBy(file.Select(keyOf), keyOf)];

    private static bool IsForSite(AccessRule rule) => rule.Follow || rule.Forward || rule.Promote;

    private static WriteRate NoRate(string who) => new() { Who = who };

    private static string? Format(SizeQuota? quota) => quota?.MaxBytes > 0 ? ByteSize.Format(quota.MaxBytes) : null;

    private static string? Format(WriteRate? rate) => rate is null || rate.Equals(NoRate(rate.Who)) ? null : QuotaText.FormatRate(rate);

    private static string DescribeLimit(string kind, string subject, string? before, string? after) => (before, after) switch
    {
        (null, _) => $"set {kind} of {subject} to {after}",
        (_, null) => $"remove {kind} of {subject}, which is {before}",
        _ => $"set {kind} of {subject} to {after}, instead of {before}",
    };

    private static string Describe(AccessRule rule)
    {
        string keys = rule.Prefix.IsEmpty ? "" : $" under {ByteEscaping.Escape(rule.Prefix.Span)}";
        return $"{RightsText.Format(rule)} on {rule.Tables}{keys} for {rule.Who}";
    }

    private string DescribeGrant(AccessRule rule) =>
        _currentRules.TryGetValue(ScopeOf(rule), out AccessRule? before)
            ? $"grant {Describe(rule)}, instead of {RightsText.Format(before)}"
            : $"grant {Describe(rule)}";

    private SizeQuota? FindSize(string table) => _currentSizes.GetValueOrDefault(table);

    private WriteRate? FindRate(string who) => _currentRates.GetValueOrDefault(who);
}
