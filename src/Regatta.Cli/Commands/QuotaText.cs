using System.Globalization;
using Regatta.Cli.Running;
using Regatta.Node.Options;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>Sizes and write rates as <c>limit set</c> and the administration file take them.</summary>
internal static class QuotaText
{
    public const string TableSizeKind = "table-size";
    public const string WriteRateKind = "write-rate";
    public const string UnlimitedKeyword = "unlimited";
    public const string FallbackHint = "to exempt it, give it a high limit of its own";

    public static SizeQuota ParseSizeQuota(string table, string text) =>
        new() { Table = table, MaxBytes = text == UnlimitedKeyword ? 0 : ParseSize(text) };

    public static WriteRate ParseRate(string identity, string text)
    {
        WriteRate rate = new() { Who = identity };
        foreach (string part in text == UnlimitedKeyword ? [] : text.Split(','))
        {
            if (part is [.., 'B' or 'b', '/', 's'] && rate.BytesPerSecond == 0)
                rate.BytesPerSecond = ParseSize(part[..^2]);
            else if (part is [.. var number, '/', 's'] && rate.WritesPerSecond == 0
                && long.TryParse(number, NumberStyles.None, CultureInfo.InvariantCulture, out long writes) && writes > 0)
                rate.WritesPerSecond = writes;
            else
                throw CommandException.UsageError(
                    $"\"{text}\" is not a valid write rate",
                    "specify writes per second (100/s), bytes per second (1MiB/s) or both (100/s,1MiB/s), in whole numbers above 0; "
                    + $"for no limit, use \"{UnlimitedKeyword}\"");
        }
        return rate;
    }

    public static string FormatRate(WriteRate rate) => (rate.WritesPerSecond, rate.BytesPerSecond) switch
    {
        (var writes, 0) => $"{writes}/s",
        (0, var bytes) => $"{bytes}B/s",
        var (writes, bytes) => $"{writes}/s,{bytes}B/s",
    };

    /// <summary>Describes each table that already uses more than the quota which the changes would give it.</summary>
    public static async Task<string[]> DescribeExceededAsync(CommandInvocation run, SizeQuota[] changes, CancellationToken token)
    {
        if (changes.Length == 0)
            return [];
        IReadOnlyList<SizeQuota> exceeded =
            await LongRunningCall.RunAsync(run, "measuring tables", client => client.Quotas.FindExceededAsync(changes, token));
        return [.. exceeded.Select(static quota =>
            $"table {quota.Table} already uses {quota.UsedBytes} bytes, more than its new quota of {ByteSize.Format(quota.MaxBytes)}, "
                + "so it will refuse writes that add to it")];
    }

    /// <summary>Says which pattern still limits a subject whose own limit is removed, or returns null.</summary>
    public static string? DescribeFallback(string subject, IEnumerable<string> limitedSubjects)
    {
        string? pattern = limitedSubjects
            .Where(other => other != subject && other.EndsWith('*') && subject.StartsWith(other[..^1], StringComparison.Ordinal))
            .MaxBy(static other => other.Length);
        return pattern is null ? null : $"{subject} is not {UnlimitedKeyword}, because the limit of {pattern} applies to it";
    }

    // Rejects 0: the API treats it as "no limit", whereas an operator who types 0 wants to stop all writes.
    private static long ParseSize(string text)
    {
        if (ByteSize.TryParse(text, out long size, out _) && size > 0)
            return size;
        throw CommandException.UsageError($"\"{text}\" is not a valid size",
            $"use a whole number above 0 with a unit, such as 500MiB; for no limit, use \"{UnlimitedKeyword}\"");
    }
}
