using System.Text;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.RegularExpressions;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Prints a node's effective settings as a usable YAML configuration file. A comment after each setting says where it came from, and
/// which limit is in effect if the node derives it. Secrets are masked.
/// </summary>
internal static partial class ConfigPrinter
{
    public static string Print(EffectiveSettings settings)
    {
        StringBuilder text = new();
        IReadOnlyDictionary<string, long> limits = OptionCatalog.GetDerivedLimits(settings.Options);
        foreach ((string name, string value) in OptionCatalog.GetEffectiveValues(settings.Options))
        {
            // Comment out what a node must not read back: a mask would become the real value, and an empty value would be refused.
            bool isRefused = value.Length == 0 && !EmptySettingCheck.MayBeEmpty(name);
            string comment = value == OptionDefinition.SecretMask || isRefused ? "# " : "";
            string effect = limits.TryGetValue(name, out long limit) ? $"; in effect: {limit}" : "";
            text.Append($"{comment}{name}: {QuoteIfNeeded(value)}  # {settings.GetSource(name)}{effect}\n");
        }
        return text.ToString();
    }

    private static string QuoteIfNeeded(string value) =>
        PlainScalarRegex().IsMatch(value) ? value : $"\"{JsonEncodedText.Encode(value, JavaScriptEncoder.UnsafeRelaxedJsonEscaping)}\"";

    [GeneratedRegex("^[A-Za-z0-9/][A-Za-z0-9/._=:,-]*[A-Za-z0-9/]$|^[A-Za-z0-9]$", RegexOptions.CultureInvariant)]
    private static partial Regex PlainScalarRegex();
}
