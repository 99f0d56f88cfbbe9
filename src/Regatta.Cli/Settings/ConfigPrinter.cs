using System.Text;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.RegularExpressions;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Prints the effective settings as a YAML file that a node can be started with, each followed by its source. Secrets are masked.
/// </summary>
internal static partial class ConfigPrinter
{
    public static string Print(EffectiveSettings settings)
    {
        StringBuilder text = new();
        foreach ((string name, string value) in OptionCatalog.Effective(settings.Options))
        {
            // Commented out: otherwise the mask would be read as the secret.
            string comment = value == OptionDefinition.Mask ? "# " : "";
            text.Append($"{comment}{name}: {Quoted(value)}  # {settings.SourceOf(name)}\n");
        }
        return text.ToString();
    }

    private static string Quoted(string value) =>
        Plain().IsMatch(value) ? value : $"\"{JsonEncodedText.Encode(value, JavaScriptEncoder.UnsafeRelaxedJsonEscaping)}\"";

    [GeneratedRegex("^[A-Za-z0-9/][A-Za-z0-9/._=:,-]*[A-Za-z0-9/]$|^[A-Za-z0-9]$", RegexOptions.CultureInvariant)]
    private static partial Regex Plain();
}
