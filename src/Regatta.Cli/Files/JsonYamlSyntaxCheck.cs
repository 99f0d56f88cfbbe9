using System.Text.RegularExpressions;
using Google.Protobuf;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Files;

/// <summary>Checks that a JSON or YAML file parses. The web console's syntax.js accepts and rejects the same files.</summary>
internal static partial class JsonYamlSyntaxCheck
{
    /// <summary>
    /// Returns the file's syntax error, with its path and line. Returns null if the file is valid, or is not a JSON or YAML file.
    /// </summary>
    public static string? FindError(string path, ByteString content)
    {
        try
        {
            if (ConfigParser.IsJson(path))
                _ = ConfigParser.ParseJson(path, DecodeText(content), allowDuplicateKeys: true);
            else if (ConfigParser.IsYaml(path))
                _ = ConfigParser.ParseYaml(path, DecodeText(content));
            return null;
        }
        catch (FormatException e)
        {
            return e.Message.TrimEnd('.');
        }
    }

    /// <summary>Whether a YAML file looks like an unrendered Helm, Jinja or ERB template.</summary>
    public static bool IsTemplate(string path, ByteString content) =>
        ConfigParser.IsYaml(path) && TemplateTagRegex().IsMatch(YamlBlockScalarRegex().Replace(DecodeText(content), ""));

    private static string DecodeText(ByteString content) => content.ToStringUtf8().TrimStart('\uFEFF');

    /// <summary>
    /// Matches template tags, such as <c>{{</c>, in the places where they break YAML: at the start of a line or value, or inside a quoted
    /// value if the tag itself contains quotes. Tags in other places are valid YAML, and occur in alert rules, for example.
    /// </summary>
    [GeneratedRegex("""^[ \t-]*([^\s:#]+:[ \t]+)?(\{\{|\{%|<%|"[^"\n]*\{\{[^}"\\\n]*")""", RegexOptions.Multiline)]
    private static partial Regex TemplateTagRegex();

    /// <summary>
    /// Matches a YAML block scalar, the multi-line text after <c>key: |</c>. The search for template tags such as <c>{{</c> skips this
    /// text, because the tags are valid YAML there.
    /// </summary>
    [GeneratedRegex(@"^( *)[\w.-]+: [|>][-+]?\r?\n(\1 [^\n]*\n?|\r?\n)*", RegexOptions.Multiline)]
    private static partial Regex YamlBlockScalarRegex();
}
