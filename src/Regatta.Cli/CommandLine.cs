using System.CommandLine;
using System.CommandLine.Invocation;
using System.CommandLine.Parsing;
using Regatta.Cli.Commands;
using Regatta.Cli.Commands.Files;
using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Completion;
using Regatta.Cli.Dev;
using Regatta.Cli.Health;
using Regatta.Cli.Help;
using Regatta.Cli.Input;
using Regatta.Cli.Nodes;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli;

internal static class CommandLine
{
    public static async Task<int> RunAsync(string[] arguments, CommandContext context, CancellationToken interrupted)
    {
        try
        {
            // Stop the parser from expanding @FILE into arguments, because `kv put KEY @FILE` uses that syntax to read a value from a file.
            ParserConfiguration parser = new() { ResponseFileTokenReplacer = null };
            // Only the command's name is kept: as an option's value, --help would not stop the command from running.
            if (arguments is ["help", .. var topic])
                arguments = [.. topic.TakeWhile(static word => !word.StartsWith('-')), "--help"];
            CommonCliOptions common = new(context);
            RootCommand root = CreateRootCommand(context, common, NeedsNodeOptions(arguments));
            if (await new TableAndKeyCompleter(root, parser, common, context).TryPrintAsync(arguments, interrupted))
                return ExitCode.Ok;
            ParseResult parsed = root.Parse(arguments is [] ? ["--help"] : MoveContextOptionAfterCommand(arguments), parser);
            // Help and hints can name other commands.
            if (FrontEnd.IsThisProgram && (parsed.Action is HelpPage or ParseErrorAction || FindUnknownOption(parsed) is not null))
                return FrontEnd.HandOver(arguments);
            if (parsed.Action is not HelpPage)
                EmptyValueCheck.CheckArguments(arguments, parsed);
            ThrowIfValueIsOption(parsed);
            if (FindUnknownOption(parsed) is { } unknownOption && !BeginsWithUnknownCommand(parsed))
                return ReportUnknownOption(unknownOption, parsed, context);
            if (parsed.Action is ParseErrorAction || HasUnknownCommand(parsed))
                return ReportParseError(parsed, context);
            if (parsed.Action == parsed.CommandResult.Command.Action)
                CheckValues(parsed, context);
            using StreamWriter output = new(context.Output, leaveOpen: true);
            InvocationConfiguration configuration = new()
            {
                EnableDefaultExceptionHandler = false,
                // Disable System.CommandLine's signal handling, because a node needs more time to shut down than it allows. We handle
                // signals ourselves.
                ProcessTerminationTimeout = null,
                Output = output,
                Error = context.StandardError,
            };
            return await parsed.InvokeAsync(configuration, interrupted);
        }
        catch (Exception e)
        {
            return CliErrorPrinter.Write(e, context, interrupted);
        }
    }

    /// <param name="withNodeOptions">
    /// Whether to include the options of the `leader` and `follower` commands, which start a node. Creating these options loads the node's
    /// assembly, which would dominate the run time of any other command.
    /// </param>
    public static RootCommand CreateRootCommand(CommandContext context, bool withNodeOptions) =>
        CreateRootCommand(context, new(context), withNodeOptions);

    private static RootCommand CreateRootCommand(CommandContext context, CommonCliOptions common, bool withNodeOptions)
    {
        RootCommand root = new("Regatta is a geo-distributed key-value store.");
        Command[] commands = FrontEnd.IsThisProgram ? FrontEnd.CreateCommands(common) : CreateCommands(context, common, withNodeOptions);
        foreach (Command command in commands)
            root.Add(command);
        AddAliases(root);
        HelpPage.AddTo(root, common.ConnectionOptions);
        return root;
    }

    private static Command[] CreateCommands(CommandContext context, CommonCliOptions common, bool withNodeOptions) =>
        [
            DevCommand.Create(context),
            withNodeOptions
                ? RunNodeCommand.Create(RunNodeCommand.LeaderCommandName, context)
                : RunNodeCommand.CreateWithoutOptions(RunNodeCommand.LeaderCommandName),
            withNodeOptions
                ? RunNodeCommand.Create(RunNodeCommand.FollowerCommandName, context)
                : RunNodeCommand.CreateWithoutOptions(RunNodeCommand.FollowerCommandName),
            StatusCommand.Create(common),
            KvCommands.Create(common),
            ApplyFilesCommand.Create(common),
            DiffCommand.Create(common),
            ExportCommand.Create(common),
            ImportCommand.Create(common),
            DirectorySyncCommand.Create(common),
            ReleaseCommands.Create(common),
            LeaseCommands.Create(common),
            LockCommand.Create(common),
            TableCommands.Create(common),
            LimitCommands.Create(common),
            SiteCommands.Create(common, SiteListCommand.Create(common)),
            SiteNodeCommands.Create(common),
            TopKeysCommand.Create(common),
            BackupCommands.Create(common),
            EtcdMigrateCommands.Create(common),
            SavedContextCommands.Create(common, context),
            LoginCommand.Create(common),
            AccessCommands.Create(common),
            CertsCommand.Create(context),
            ShellCompletionCommand.Create(context),
        ];

    private static void CheckValues(ParseResult parsed, CommandContext context)
    {
        EmptyValueCheck.CheckVariables(context.Environment, CliEnvironmentVariables.NonEmpty, parsed);
        TypedValueCheck.CheckArguments(parsed);
        TypedValueCheck.CheckVariables(context, CliEnvironmentVariables.NonEmpty, parsed);
    }

    private static void AddAliases(Command parent)
    {
        foreach (Command command in parent.Subcommands)
        {
            if (command.Name is "list" or "del" or "delete" or "remove" or "revoke")
                command.Aliases.Add(command.Name == "list" ? "ls" : "rm");
            AddAliases(command);
        }
    }

    /// <summary>Moves a leading --context option to after the command name, so that users can type it first, as in kubectl.</summary>
    private static string[] MoveContextOptionAfterCommand(string[] arguments)
    {
        int length = arguments switch
        {
            ["--context", _, ..] => 2,
            [var first, ..] when first.StartsWith("--context=", StringComparison.Ordinal) => 1,
            _ => 0,
        };
        string[] command = [.. arguments.Skip(length).TakeWhile(static word => !word.StartsWith('-'))];
        return [.. command, .. arguments.Take(length), .. arguments.Skip(length + command.Length)];
    }

    private static bool NeedsNodeOptions(string[] arguments) => arguments switch
    {
        [] => false,
        [RunNodeCommand.LeaderCommandName or RunNodeCommand.FollowerCommandName or "--help-all", ..] => true,
        // The user might have typed an option of `leader` or `follower` before the command name. Load those options, so that the error
        // message can say where the option belongs.
        [['-', ..], ..] => arguments.Contains(RunNodeCommand.LeaderCommandName) || arguments.Contains(RunNodeCommand.FollowerCommandName),
        [string first, ..] => first.StartsWith("[suggest", StringComparison.Ordinal),
    };

    // The parser ignores errors if it sees --help, and would print the help of the parent command.
    private static bool HasUnknownCommand(ParseResult parsed) =>
        parsed.Action is HelpPage && parsed.UnmatchedTokens.Count > 0 && parsed.CommandResult.Command.Subcommands.Count > 0;

    // The options after a mistyped command are unknown too, but only as a consequence.
    private static bool BeginsWithUnknownCommand(ParseResult parsed) =>
        parsed.UnmatchedTokens is [[not '-', ..], ..] && parsed.CommandResult.Command.Subcommands.Count > 0;

    private static int ReportParseError(ParseResult parsed, CommandContext context)
    {
        string path = parsed.CommandResult.Command.FullName();
        string? hint = parsed.UnmatchedTokens is [string word, ..] ? OtherToolSyntaxHints.Find(path, word) : null;
        CliErrorPrinter.Write(context.StandardError, DescribeParseError(parsed, path), hint ?? $"see `{path} --help`");
        return ExitCode.Usage;
    }

    // Returns the first argument that looks like an option, or null. The parser treats unknown options as positional arguments, so without
    // this check `kv del a --prefx` would delete the key range from "a" to "--prefx". The result has no =VALUE, which can be a secret.
    private static string? FindUnknownOption(ParseResult parsed)
    {
        Token? previous = null;
        foreach (Token token in parsed.Tokens.TakeWhile(token => token.Type != TokenType.DoubleDash))
        {
            if (token is { Type: TokenType.Argument, Value: ['-', not (>= '0' and <= '9' or '.'), ..] }
                && !IsOptionTakingValue(previous, parsed))
                return token.Value.Split('=')[0];
            previous = token;
        }
        return null;
    }

    // Throws if an option's value is itself the name of an option, which the parser allows. Without this check, `kv del a -m $EMPTY
    // --dry-run` would take "--dry-run" as the value of -m and really delete the key.
    private static void ThrowIfValueIsOption(ParseResult parsed)
    {
        foreach ((Token previous, Token token) in parsed.Tokens.Zip(parsed.Tokens.Skip(1)))
        {
            if (token.Value is not ['-', ..] || !IsOptionTakingValue(previous, parsed))
                continue;
            string name = token.Value.Split('=')[0];
            if (parsed.CommandResult.Command.AllOptions().Any(option => option.Name == name || option.Aliases.Contains(name)))
                throw CommandException.UsageError($"{previous.Value} needs a value, but the option {name} follows it");
        }
    }

    private static bool IsOptionTakingValue(Token? token, ParseResult parsed) => token?.Type == TokenType.Option
        && parsed.CommandResult.Command.AllOptions().Any(option =>
            (option.Name == token.Value || option.Aliases.Contains(token.Value)) && option.Arity.MinimumNumberOfValues > 0);

    private static int ReportUnknownOption(string word, ParseResult parsed, CommandContext context)
    {
        string path = parsed.CommandResult.Command.FullName();
        string[] optionNames = [.. parsed.CommandResult.Command.AllOptions().Where(option => !option.Hidden).Select(option => option.Name)];
        string literalHint = parsed.CommandResult.Command.Arguments.Count > 0 ? "; if it is a key or a value, put -- before it" : "";
        (string message, string hint) = optionNames.Contains(word)
            ? ($"{word} is an option of `{path}` and must come after it", $"write `{path} {word} ...`")
            : ($"`{path}` has no option {word}{TypoSuggestions.DidYouMean(word, optionNames)}",
                $"`{path} --help` lists its options{literalHint}");
        CliErrorPrinter.Write(context.StandardError, message, OtherToolSyntaxHints.Find(path, word) ?? hint);
        return ExitCode.Usage;
    }

    // Picks the parse error to report. An unrecognized command or argument takes priority, because it causes the other errors.
    private static string DescribeParseError(ParseResult parsed, string path)
    {
        if (parsed.UnmatchedTokens is not [string word, ..])
            return ParseErrorRewriter.Describe(parsed.Errors[0]);
        IEnumerable<string> commandNames = parsed.CommandResult.Command.Subcommands.Select(sub => sub.Name);
        if (commandNames.Any())
            return $"`{path}` has no command {word}{TypoSuggestions.DidYouMean(word, commandNames)}";
        return $"`{path}` got an unexpected argument: {word}";
    }
}
