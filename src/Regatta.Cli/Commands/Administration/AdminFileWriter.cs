using System.Buffers;
using System.Text;
using System.Text.Unicode;
using Regatta.Cli.Output;
using Regatta.Node.Options;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Administration;

/// <summary>Writes what <see cref="AdminFileReader"/> reads, with a line for each item, so that a change is a small diff.</summary>
internal static class AdminFileWriter
{
    public static string Format(AdminState site)
    {
        StringBuilder text = new("# For `regatta apply --admin`.\n");
        AddSection("tables", "[]", [.. site.Tables!.Select(static name => $"- {Quote(name)}")]);
        AddSection("rules", "[]", [.. site.Rules!.Select(FormatRule)]);
        AddSection(QuotaText.TableSizeKind, "{}", [.. site.Sizes!.Select(FormatSize)]);
        AddSection(QuotaText.WriteRateKind, "{}", [.. site.Rates!.Select(FormatRate)]);
        return text.ToString();

        void AddSection(string name, string empty, string[] items)
        {
            text.Append(name).Append(items.Length == 0 ? $": {empty}\n" : ":\n");
            foreach (string item in items)
                text.Append("  ").Append(item).Append('\n');
        }
    }

    private static string FormatRule(AccessRule rule)
    {
        string prefix = rule.Prefix switch
        {
            { IsEmpty: true } => "",
            var text when Utf8.IsValid(text.Span) => $", prefix: {Quote(text.ToStringUtf8())}",
            var bytes => $", prefix-base64: {Quote(bytes.ToBase64())}",
        };
        string rights = RightsText.Format(rule).Replace(",", ", ", StringComparison.Ordinal);
        return $"- {{ who: {Quote(rule.Who)}, tables: {Quote(rule.Tables)}{prefix}, rights: [{rights}] }}";
    }

    private static string FormatSize(SizeQuota quota) => $"{Quote(quota.Table)}: {ByteSize.Format(quota.MaxBytes)}";

    private static string FormatRate(WriteRate rate) => $"{Quote(rate.Who)}: {QuotaText.FormatRate(rate)}";

    /// <summary>A JSON string is a YAML string, except that YAML takes two more characters for line breaks.</summary>
    private static string Quote(string text)
    {
        ArrayBufferWriter<byte> json = new();
        JsonBytesWriter.WriteString(json, Encoding.UTF8.GetBytes(text));
        return Encoding.UTF8.GetString(json.WrittenSpan)
            .Replace("\u2028", @"\u2028", StringComparison.Ordinal)
            .Replace("\u2029", @"\u2029", StringComparison.Ordinal);
    }
}
