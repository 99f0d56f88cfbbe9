using System.Text.Json;
using Google.Protobuf;
using YamlDotNet.Core;
using YamlDotNet.RepresentationModel;

namespace Regatta.Cli.Files;

/// <summary>Checks that a JSON or YAML file parses. JSON may have comments, and YAML may have several documents.</summary>
internal static class FileSyntax
{
    /// <returns>The file, the line and what is wrong; null if the file parses or has another extension.</returns>
    public static string? Problem(string path, ByteString content) => Path.GetExtension(path).ToUpperInvariant() switch
    {
        ".JSON" => JsonProblem(path, Text(content)),
        ".YAML" or ".YML" => YamlProblem(path, Text(content)),
        _ => null,
    };

    private static string Text(ByteString content) => content.ToStringUtf8().TrimStart('\uFEFF');

    private static string? JsonProblem(string path, string text)
    {
        try
        {
            JsonDocument.Parse(text, new JsonDocumentOptions { CommentHandling = JsonCommentHandling.Skip }).Dispose();
            return null;
        }
        catch (JsonException e)
        {
            // The parser's message counts lines from 0, and gives advice to programmers.
            return $"{path}, line {e.LineNumber + 1}: invalid JSON at column {e.BytePositionInLine + 1}";
        }
    }

    private static string? YamlProblem(string path, string text)
    {
        using StringReader reader = new(text);
        Parser parser = new(reader);
        try
        {
            new YamlStream().Load(parser);
            return null;
        }
        catch (YamlException e)
        {
            return $"{path}, line {e.Start.Line}: invalid YAML: {e.Message.TrimEnd('.')}";
        }
        catch (InvalidOperationException)
        {
            // The parser reports some unclosed brackets this way.
            return $"{path}, line {parser.Current?.End.Line ?? 1}: invalid YAML";
        }
    }
}
