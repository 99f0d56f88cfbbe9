using System.CommandLine;
using System.CommandLine.Parsing;
using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Commands;
using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Completion;

/// <summary>Completes the names of tables and keys by asking a node. The command-line library completes everything else.</summary>
internal sealed class TableAndKeyCompleter(RootCommand root, ParserConfiguration parser, CommonCliOptions common, CommandContext context)
{
    private const string SuggestDirectivePrefix = "[suggest:";
    private const int MaxSuggestions = 1000;

    /// <summary>
    /// A marker inserted into the command line at the cursor, to find the word being completed. Real arguments never contain it.
    /// </summary>
    private const string CursorMarker = "\0";

    /// <param name="arguments">The arguments from the completion script: <c>[suggest:POSITION]</c> and the command line.</param>
    /// <returns>False if this is not a request to complete a table name or a key.</returns>
    public async Task<bool> TryPrintAsync(string[] arguments, CancellationToken token)
    {
        if (arguments is not [[.., ']'] directive, var line] || !directive.StartsWith(SuggestDirectivePrefix, StringComparison.Ordinal)
            || !int.TryParse(
                directive[SuggestDirectivePrefix.Length..^1], NumberStyles.None, CultureInfo.InvariantCulture, out int position))
            return false;
        string[] words = [.. CommandLineParser.SplitCommandLine(line.Insert(Math.Min(position, line.Length), CursorMarker))];
        ParseResult parsed = root.Parse(words is [var program, ..] && Path.GetFileName(program) == "regatta" ? words[1..] : words, parser);
        if (FindSymbolAtCursor(parsed.RootCommandResult) is not var (symbol, prefix) || prefix.StartsWith('-')
            || !(IsTableArgument(symbol) || IsKeyArgument(symbol)))
            return false;

        // Use the saved token without renewing it, because tab completion must not wait for the identity provider.
        Func<string>? idToken = common.FindSignIn(parsed) is { } signIn ? () => signIn.IdToken : null;
        using CommandInvocation run = new(parsed, common, context) { IdTokenProvider = idToken };
        RegattaClient client = run.Client;
        // Suggest TABLE@draft and TABLE@RING only after the @. The `release` commands take only plain table names.
        bool offersDrafts = prefix.Contains('@', StringComparison.Ordinal)
            && parsed.CommandResult.Parent is not CommandResult { Command.Name: "release" };
        string tableName = parsed.CommandResult.Children.OfType<ArgumentResult>()
            .FirstOrDefault(static argument => argument.Argument.Name == "TABLE")?.Tokens is [var first] ? first.Value : run.Table;
        IEnumerable<string> names;
        if (IsTableArgument(symbol))
        {
            names = (await client.Tables.ListAsync(token)).Tables.Select(static table => table.Name)
                .Where(name => offersDrafts || !name.Contains('@', StringComparison.Ordinal));
        }
        else
        {
            names = await SuggestKeysAsync(client, tableName, ByteString.CopyFromUtf8(prefix), token);
        }

        foreach (string name in names.Where(name => name.StartsWith(prefix, StringComparison.Ordinal) && IsSafeToSuggest(name)))
            await context.PrintLineAsync(name);
        return true;
    }

    /// <summary>
    /// Lists the first keys and folders with a prefix. A shell inserts the text that all suggestions begin with. So if the list is cut
    /// short, this adds later names until that text is also common to the names that are left out.
    /// </summary>
    private static async Task<IEnumerable<string>> SuggestKeysAsync(
        RegattaClient client, string table, ByteString prefix, CancellationToken token)
    {
        List<ByteString> names = await ListFrom(prefix).Take(MaxSuggestions).ToListAsync(token);
        bool isCutShort = names.Count == MaxSuggestions;
        names.RemoveAll(static name => !IsSafeToSuggest(name));
        while (isCutShort && names.Count > 0)
        {
            int commonLength = names[0].Span.CommonPrefixLength(names[^1].Span);
            if (commonLength == prefix.Length)
                break;
            ByteString afterCommon = KeySelection.Prefix(ByteString.CopyFrom(names[0].Span[..commonLength])).RangeEnd;
            ByteString? later = await ListFrom(afterCommon)
                .SkipWhile(static (name, index) => index < MaxSuggestions && !IsSafeToSuggest(name)).FirstOrDefaultAsync(token);
            if (later is null)
                break;
            // Too many binary keys hide what follows them, so the common prefix is unknown.
            if (!IsSafeToSuggest(later))
                return [];
            names.Add(later);
        }

        return names.Select(static name => name.ToStringUtf8());

        IAsyncEnumerable<ByteString> ListFrom(ByteString from) =>
            KvListCommand.ListChildrenAsync(client, new() { Table = ByteString.CopyFromUtf8(table) }, prefix, from, token);
    }

    private static bool IsSafeToSuggest(ByteString name) => IsSafeToSuggest(name.ToStringUtf8());

    /// <summary>
    /// Rejects names that look like options or could control the terminal. Other users choose the names, so they are untrusted.
    /// </summary>
    private static bool IsSafeToSuggest(string name) => !name.StartsWith('-') && !name.Any(static c => char.IsControl(c) || c == '\uFFFD');

    private static (SymbolResult Symbol, string Prefix)? FindSymbolAtCursor(SymbolResult result)
    {
        if (result is CommandResult command)
            return command.Children.Select(FindSymbolAtCursor).FirstOrDefault(static match => match is not null);
        if (result.Tokens.FirstOrDefault(static token => token.Value.Contains(CursorMarker, StringComparison.Ordinal)) is not { } word)
            return null;
        return (result, word.Value.Split(CursorMarker)[0]);
    }

    private static bool IsKeyArgument(SymbolResult symbol) => symbol
        is ArgumentResult { Argument.Name: "KEY" or "FOLDER" or "RANGE_END" }
        or OptionResult { Option.HelpName: "KEY" or "PREFIX" };

    private static bool IsTableArgument(SymbolResult symbol) => symbol
        is OptionResult { Option.HelpName: "TABLE" }
        or ArgumentResult { Argument.Name: "TABLE", Parent: CommandResult { Command.Name: not "create" } };
}
