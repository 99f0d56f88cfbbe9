using System.Text.RegularExpressions;
using System.Text.Unicode;
using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Protocol;

namespace Regatta.Cli.Files;

/// <summary>Checks that a JSON or YAML file parses. The web console's syntax.js accepts and rejects the same files.</summary>
internal static partial class JsonYamlSyntaxCheck
{
    private const string FixHint = "fix the file, or add --no-validate";

    /// <summary>Checks a file according to its extension. Other kinds of files pass.</summary>
    /// <param name="lenientJson">Whether to treat .json like .jsonc.</param>
    /// <returns>False if the file is a template that is not valid YAML yet.</returns>
    /// <exception cref="CommandException">The file has a syntax error.</exception>
    public static bool Validate(string path, ByteString content, bool lenientJson)
    {
        if (ConfigParser.IsYaml(path) && FindForbiddenYamlCharacter(path, content) is { } character)
            throw SyntaxError(character, FixHint);
        if (ConfigParser.IsJson(path) && !Utf8.IsValid(content.Span))
            throw SyntaxError($"{path}: invalid JSON: invalid UTF-8", FixHint);
        if (FindError(path, content) is { } problem)
        {
            if (!IsTemplate(path, content))
                throw SyntaxError(problem, FixHint);
            return false;
        }

        bool isStrictJson = ConfigParser.IsJson(path) && !StrictJson.IsLenientName(path) && !lenientJson;
        if (isStrictJson && StrictJson.FindViolation(content.Span) is { } violation)
        {
            throw SyntaxError(
                $"{path}: invalid JSON: {violation}",
                "fix the file; if all its readers accept this, rename it to .jsonc or add --lenient-json");
        }

        return true;
    }

    private static CommandException SyntaxError(string problem, string hint) =>
        CommandException.UsageError($"{KeyFileTree.EscapeForDisplay(problem)}; nothing was written", hint);

    private static string? FindError(string path, ByteString content)
    {
        try
        {
            if (ConfigParser.IsJson(path))
                new JsonConfigBuilder(path, DecodeText(content)).CheckSyntax();
            else if (ConfigParser.IsYaml(path))
                _ = ConfigParser.ParseYaml(path, DecodeText(content));
            return null;
        }
        catch (FormatException e)
        {
            return e.Message.TrimEnd('.');
        }
    }

    /// <summary>YamlDotNet accepts any character, but the parsers of Python and Go refuse these.</summary>
    private static string? FindForbiddenYamlCharacter(string path, ByteString content)
    {
        if (!Utf8.IsValid(content.Span))
            return $"{path}: invalid YAML: invalid UTF-8";
        string text = DecodeText(content);
        if (NonPrintableRegex().Match(text) is not { Success: true, Index: var index })
            return null;
        return $"{path}, line {text.AsSpan(0, index).Count('\n') + 1}: invalid YAML: control character U+{(int)text[index]:X4}";
    }

    /// <summary>Whether a YAML file looks like an unrendered Helm, Jinja or ERB template.</summary>
    private static bool IsTemplate(string path, ByteString content) =>
        ConfigParser.IsYaml(path) && TemplateTagRegex().IsMatch(YamlBlockScalarRegex().Replace(DecodeText(content), ""));

    private static string DecodeText(ByteString content) => content.ToStringUtf8().TrimStart('\uFEFF');

    [GeneratedRegex(@"[^\t\n\r -~\x85\xA0-\uFFFD]")]
    private static partial Regex NonPrintableRegex();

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
