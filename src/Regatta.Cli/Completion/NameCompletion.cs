using System.CommandLine;
using System.CommandLine.Parsing;
using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Commands;
using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Completion;

/// <summary>Completes the names of tables and keys by asking a node. The command-line library completes everything else.</summary>
internal sealed class NameCompletion(RootCommand root, ParserConfiguration parser, CommonOptions common, CommandContext context)
{
    private const string Directive = "[suggest:";
    private const int MostNames = 1000;

    /// <summary>
    /// A marker inserted into the command line at the cursor, to find the word being completed. Real arguments never contain it.
    /// </summary>
    private const string Cursor = "\0";

    /// <summary>Prints the table names or keys that complete the word at the cursor.</summary>
    /// <param name="arguments">The arguments from the completion script: <c>[suggest:POSITION]</c> and the command line.</param>
    /// <returns>False if this is not a request to complete a table name or a key.</returns>
    public async Task<bool> TryPrintAsync(string[] arguments, CancellationToken token)
    {
        if (arguments is not [[.., ']'] directive, var line] || !directive.StartsWith(Directive, StringComparison.Ordinal)
            || !int.TryParse(directive[Directive.Length..^1], NumberStyles.None, CultureInfo.InvariantCulture, out int position))
            return false;
        string[] words = [.. CommandLineParser.SplitCommandLine(line.Insert(Math.Min(position, line.Length), Cursor))];
        ParseResult parsed = root.Parse(words is [var program, ..] && Path.GetFileName(program) == "regatta" ? words[1..] : words, parser);
        if (FindCursor(parsed.RootCommandResult) is not var (symbol, typed) || typed.StartsWith('-') || !(IsTable(symbol) || IsKey(symbol)))
            return false;

        // Use the saved token without renewing it, because tab completion must not wait for the identity provider.
        Func<string>? idToken = common.SignInFor(parsed) is { } signIn ? () => signIn.IdToken : null;
        using Invocation run = new(parsed, common, context) { TokenSource = idToken };
        RegattaClient client = run.Client;
        // The `release` commands take only plain table names, so do not suggest TABLE@draft or TABLE@RING for them.
        bool isRelease = parsed.CommandResult.Parent is CommandResult { Command.Name: "release" };
        string named = parsed.CommandResult.Children.OfType<ArgumentResult>()
            .FirstOrDefault(static one => one.Argument.Name == "TABLE")?.Tokens is [var first] ? first.Value : run.Table;
        IEnumerable<string> names = IsTable(symbol)
            ? (await client.Tables.ListAsync(token)).Tables.Select(static table => table.Name)
                .Where(name => !isRelease || !name.Contains('@', StringComparison.Ordinal))
            : await KvListCommand.ListAsync(client, new() { Table = ByteString.CopyFromUtf8(named) }, ByteString.CopyFromUtf8(typed), token)
                .Take(MostNames).Select(static key => key.ToStringUtf8()).ToListAsync(token);
        foreach (string name in names.Where(name => name.StartsWith(typed, StringComparison.Ordinal) && IsSafe(name)))
            await context.PrintLineAsync(name);
        return true;
    }

    /// <summary>
    /// Rejects names that look like options or could control the terminal. Other users choose the names, so they are untrusted.
    /// </summary>
    private static bool IsSafe(string name) => !name.StartsWith('-') && !name.Any(static one => char.IsControl(one) || one == '\uFFFD');

    private static (SymbolResult Symbol, string Typed)? FindCursor(SymbolResult result) => result is CommandResult command
        ? command.Children.Select(FindCursor).FirstOrDefault(static found => found is not null)
        : result.Tokens.FirstOrDefault(static one => one.Value.Contains(Cursor, StringComparison.Ordinal)) is { } word
            ? (result, word.Value.Split(Cursor)[0])
            : null;

    private static bool IsKey(SymbolResult symbol) => symbol
        is ArgumentResult { Argument.Name: "KEY" or "FOLDER" or "RANGE_END" }
        or OptionResult { Option.HelpName: "KEY" or "PREFIX" };

    private static bool IsTable(SymbolResult symbol) => symbol
        is OptionResult { Option.HelpName: "TABLE" }
        or ArgumentResult { Argument.Name: "TABLE", Parent: CommandResult { Command.Name: not "create" } };
}
