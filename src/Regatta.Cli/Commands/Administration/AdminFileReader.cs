using System.Buffers.Text;
using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Features.Quotas;

namespace Regatta.Cli.Commands.Administration;

/// <summary>Reads the administration file. It makes the nodes' checks too, so that a mistake stops a run before its first change.</summary>
internal static class AdminFileReader
{
    /// <param name="site">What the site has. Its names need no check.</param>
    /// <exception cref="CommandException">The file is unreadable or has a mistake. The message names the line.</exception>
    public static AdminState Read(YamlField file, AdminState site)
    {
        file.ThrowOnUnknownFields("tables", "rules", QuotaText.TableSizeKind, QuotaText.WriteRateKind);
        if (!file.Entries.Any())
            throw file.CreateError("the file is empty", "`regatta export --admin` writes one to start from");
        HashSet<string> known = [.. site.Tables!];
        List<string>? tables = ReadUnique(
            file["tables"], () => file.GetItems("tables", "a table"), table => ReadTable(table, known), static name => name);
        known.UnionWith([.. tables ?? [], .. site.Sizes!.Select(static quota => quota.Table)]);
        YamlField? sizes = file[QuotaText.TableSizeKind];
        YamlField? rates = file[QuotaText.WriteRateKind];
        ThrowIfPatternLimitsUnlimited(sizes);
        ThrowIfPatternLimitsUnlimited(rates);
        return new AdminState(
            tables,
            ReadUnique(file["rules"], () => file.GetItems("rules", "a rule"), ReadRule, AdminPlan.ScopeOf),
            ReadUnique(sizes, () => sizes!.Entries, entry => ReadSize(entry, known), static quota => quota.Table),
            ReadUnique(rates, () => rates!.Entries, ReadRate, static rate => rate.Who));
    }

    private static void ThrowIfPatternLimitsUnlimited(YamlField? section)
    {
        ILookup<bool, YamlField> byIsUnlimited =
            (section?.Entries ?? []).ToLookup(static entry => entry.Node is ConfigScalar { Text: QuotaText.UnlimitedKeyword });
        string[] patterns = [.. byIsUnlimited[false].Select(static entry => entry.Name).Where(static name => name.EndsWith('*'))];
        foreach (YamlField entry in byIsUnlimited[true])
        {
            if (QuotaText.DescribeFallback(entry.Name, patterns) is { } fallback)
                throw entry.CreateError(fallback, QuotaText.FallbackHint);
        }
    }

    /// <returns>Null if the file lacks the section.</returns>
    private static List<T>? ReadUnique<T, TKey>(
        YamlField? section, Func<IEnumerable<YamlField>> getItems, Func<YamlField, T> read, Func<T, TKey> keyOf)
        where TKey : notnull
    {
        if (section is null)
            return null;
        List<T> items = [];
        Dictionary<TKey, uint> lines = [];
        foreach (YamlField field in getItems())
        {
            T item = read(field);
            if (!lines.TryAdd(keyOf(item), field.Line))
                throw field.CreateError($"this repeats {field.Name} of line {lines[keyOf(item)]}", "keep one of the two");
            items.Add(item);
        }

        return items;
    }

    private static string ReadTable(YamlField field, HashSet<string> existing)
    {
        string name = field.AsText();
        if (!existing.Contains(name) && TableName.Validate(name) is { } problem)
            throw field.CreateError(problem, "");
        return name;
    }

    private static AccessRule ReadRule(YamlField field)
    {
        field.ThrowOnUnknownFields("who", "tables", "prefix", "prefix-base64", "rights");
        if ((field["who"]?.Node as ConfigList ?? field["tables"]?.Node as ConfigList) is not null)
            throw field.CreateError("a rule has one name or pattern in who, and one in tables", "write a rule for each");
        AccessRule rule = new() { Who = field.GetRequired("who").AsText(), Tables = field.GetRequired("tables").AsText() };
        rule.Prefix = ReadPrefix(field);
        YamlField rights = field.GetRequired("rights");
        foreach (YamlField right in rights.Node is ConfigList ? field.GetItems("rights", "a right") : [rights])
        {
            right.Parse(text =>
            {
                RightsText.Set(rule, text);
                return rule;
            });
        }

        return AccessRuleValidation.FindProblem(rule) is { } problem ? throw field.CreateError(problem, "") : rule;
    }

    private static ByteString ReadPrefix(YamlField rule)
    {
        ByteString prefix = (rule["prefix"], rule["prefix-base64"]) switch
        {
            (null, null) => ByteString.Empty,
            ({ } text, null) => ByteString.CopyFromUtf8(text.AsText()),
            (null, { } encoded) when Base64.IsValid(encoded.AsText()) => ByteString.FromBase64(encoded.AsText()),
            (null, { } encoded) => throw encoded.CreateError("prefix-base64 is not base64", ""),
            _ => throw rule.CreateError("a rule has either prefix or prefix-base64", "remove one of them"),
        };
        // An unset variable in a template must not grant a whole table.
        if (prefix.IsEmpty && (rule["prefix"] ?? rule["prefix-base64"]) is { } empty)
            throw empty.CreateError("the prefix is empty", "to cover all keys, leave it out");
        return prefix;
    }

    private static SizeQuota ReadSize(YamlField field, HashSet<string> knownTables)
    {
        SizeQuota quota = field.Parse(text => QuotaText.ParseSizeQuota(field.Name, text));
        if (QuotaValidation.FindProblem(quota) is { } problem)
            throw field.CreateError(problem, "");
        if (!quota.Table.EndsWith('*') && !knownTables.Contains(quota.Table))
            throw field.CreateError($"there is no table {quota.Table}", "add it under `tables`, or remove its quota");
        return quota;
    }

    private static WriteRate ReadRate(YamlField field)
    {
        // Between braces a comma ends the value, so that the second part of a rate becomes a name without one.
        if (field.Name.EndsWith("/s", StringComparison.Ordinal) && field.Node is not ConfigScalar { Text: not null })
            throw field.CreateError($"{field.Name} belongs to no identity", "put a rate with a comma in quotes, as in \"100/s,1MiB/s\"");
        WriteRate rate = field.Parse(text => QuotaText.ParseRate(field.Name, text));
        return QuotaValidation.FindProblem(rate) is { } problem ? throw field.CreateError(problem, "") : rate;
    }
}
