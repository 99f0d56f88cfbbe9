using System.CommandLine;
using System.CommandLine.Help;
using System.CommandLine.Invocation;
using Regatta.Cli.Input;

namespace Regatta.Cli.Help;

/// <summary>Prints the help of a command for <c>--help</c> and <c>--help-all</c>.</summary>
/// <param name="connectionOptions">
/// The connection options that most commands share. <c>--help</c> lists their names without descriptions.
/// </param>
internal sealed class HelpPage(IReadOnlyList<Option> connectionOptions, bool showAll) : SynchronousCommandLineAction
{
    public override bool ClearsParseErrors => true;

    public static void AddTo(RootCommand root, IReadOnlyList<Option> connectionOptions)
    {
        HelpOption help = root.Options.OfType<HelpOption>().Single();
        help.Action = new HelpPage(connectionOptions, showAll: false);
        // The library's aliases for Windows are ordinary keys and values here.
        help.Aliases.Remove("/h");
        help.Aliases.Remove("/?");
        root.Add(new HelpOption("--help-all") { Action = new HelpPage(connectionOptions, showAll: true) });
    }

    public override int Invoke(ParseResult parseResult)
    {
        Command command = parseResult.CommandResult.Command;
        HelpWriter writer = new(parseResult.InvocationConfiguration.Output);
        writer.WriteParagraph(command.Description!);
        if (command is RootCommand)
            WriteOverview(command, writer);
        else
            WriteCommand(command, writer);
        return 0;
    }

    private void WriteOverview(Command root, HelpWriter writer)
    {
        Dictionary<string, Command> commands = root.Flatten().ToDictionary(CommandHelpIndex.GetPath);
        writer.WriteParagraph("Usage: regatta COMMAND [options]\n");
        foreach ((string task, CommandHelpIndex.CommandHelpEntry[] entries) in CommandHelpIndex.Groups)
        {
            writer.WriteParagraph(task + ":");
            writer.WriteRows(
                entries.Where(IsListed).Select(static entry => (entry.CommandPath, entry.Summary)), nameWidth: showAll ? 19 : 10);
        }
        writer.WriteParagraph("\nSee also: regatta COMMAND --help, regatta --help-all, regatta --version");

        bool IsListed(CommandHelpIndex.CommandHelpEntry entry) => commands.TryGetValue(entry.CommandPath, out Command? command)
            && (showAll ? command.Action is not null : root.Subcommands.Contains(command));
    }

    private void WriteCommand(Command command, HelpWriter writer)
    {
        string arguments = command.Action is null ? " COMMAND" : string.Concat(command.Arguments.Select(FormatUsage));
        writer.WriteLines("Usage", [$"{command.FullName()}{arguments} [options]"]);
        writer.WriteLines("Alias", [.. command.Aliases]);
        writer.WriteLines(
            "Examples", [.. command.Flatten().SelectMany(static subcommand => CommandHelpIndex.GetEntry(subcommand).Examples).Take(3)]);
        writer.WriteTable("Commands",
        [
            .. command.Subcommands.Select(static subcommand => (subcommand.Name, CommandHelpIndex.GetEntry(subcommand).Summary)),
        ]);
        if (command.Action is null)
            return;

        writer.WriteTable("Arguments",
        [
            .. command.Arguments.Select(static argument => (NameOf(argument), argument.Description + FormatDefault(argument))),
        ]);
        Option[] options = [.. command.AllOptions().Where(static option => option is not (HelpOption or { Hidden: true }))];
        Option[] advanced = [.. options.Where(static option => option is NodeConfigFlag { IsAdvanced: true })];
        Option[] shared = [.. options.Intersect(connectionOptions)];
        writer.WriteTable("Options", [.. options.Except(advanced).Except(shared).Select(ToRow)]);
        if (showAll)
        {
            writer.WriteTable("Advanced options", [.. advanced.Select(ToRow)]);
            writer.WriteTable("Connection options", [.. shared.Select(ToRow)]);
        }
        else if (advanced.Length > 0)
            writer.WriteParagraph("\n--help-all also lists the advanced options.");
        else if (shared.Length > 0)
            writer.WriteLines("Connection options (see --help-all)", [string.Join(' ', shared.Select(static option => option.Name))]);
    }

    private static (string, string) ToRow(Option option) =>
        ($"{string.Join(", ", option.Aliases.Prepend(option.Name))} {option.HelpName}".TrimEnd(),
            option.Description + (option.Required ? " Required." : FormatDefault(option)));

    private static string NameOf(Argument argument) => argument.HelpName ?? argument.Name;

    private static string FormatUsage(Argument argument) =>
        argument.Arity.MinimumNumberOfValues == 0 || argument.HasDefaultValue ? $" [{NameOf(argument)}]" : $" {NameOf(argument)}";

    private static string FormatDefault(Symbol symbol)
    {
        object? value = symbol switch
        {
            // Never print the default of --token, which is a secret from the environment.
            Option { HasDefaultValue: true, Name: not "--token" } option => option.GetDefaultValue(),
            Argument { HasDefaultValue: true } argument => argument.GetDefaultValue(),
            _ => null,
        };
        return value is null or "" or false ? "" : $" [default: {value}]";
    }
}
