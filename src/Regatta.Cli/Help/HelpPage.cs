using System.CommandLine;
using System.CommandLine.Help;
using System.CommandLine.Invocation;
using Regatta.Cli.Input;

namespace Regatta.Cli.Help;

/// <summary>Prints the help of a command for <c>--help</c> and <c>--help-all</c>.</summary>
/// <param name="connection">The connection options that most commands share. <c>--help</c> lists their names without descriptions.</param>
internal sealed class HelpPage(IReadOnlyList<Option> connection, bool showsAll) : SynchronousCommandLineAction
{
    public override bool ClearsParseErrors => true;

    public static void AddTo(RootCommand root, IReadOnlyList<Option> connection)
    {
        root.Options.OfType<HelpOption>().Single().Action = new HelpPage(connection, showsAll: false);
        root.Add(new HelpOption("--help-all") { Action = new HelpPage(connection, showsAll: true) });
    }

    public override int Invoke(ParseResult parseResult)
    {
        Command command = parseResult.CommandResult.Command;
        HelpWriter page = new(parseResult.InvocationConfiguration.Output);
        page.Paragraph(command.Description!);
        if (command is RootCommand)
            WriteOverview(command, page);
        else
            WriteCommand(command, page);
        return 0;
    }

    private void WriteOverview(Command root, HelpWriter page)
    {
        Dictionary<string, Command> commands = root.Flatten().ToDictionary(CommandIndex.PathOf);
        page.Paragraph("Usage: regatta COMMAND [options]\n");
        foreach ((string task, CommandIndex.Entry[] entries) in CommandIndex.Groups)
        {
            page.Paragraph(task + ":");
            page.Rows(entries.Where(IsListed).Select(static entry => (entry.Path, entry.Summary)), nameWidth: showsAll ? 19 : 10);
        }
        page.Paragraph("\nSee also: regatta COMMAND --help, regatta --help-all, regatta --version");

        bool IsListed(CommandIndex.Entry entry) => commands.TryGetValue(entry.Path, out Command? command)
            && (showsAll ? command.Action is not null : root.Subcommands.Contains(command));
    }

    private void WriteCommand(Command command, HelpWriter page)
    {
        string arguments = command.Action is null ? " COMMAND" : string.Concat(command.Arguments.Select(Usage));
        page.Lines("Usage", [$"{command.FullName()}{arguments} [options]"]);
        page.Lines("Alias", [.. command.Aliases]);
        page.Lines("Examples", [.. command.Flatten().SelectMany(static one => CommandIndex.Of(one).Examples).Take(3)]);
        page.Table("Commands", [.. command.Subcommands.Select(static one => (one.Name, CommandIndex.Of(one).Summary))]);
        if (command.Action is null)
            return;

        page.Table("Arguments", [.. command.Arguments.Select(static one => (NameOf(one), one.Description + DefaultOf(one)))]);
        Option[] options = [.. command.AllOptions().Where(static one => one is not HelpOption)];
        Option[] advanced = [.. options.Where(static one => one is NodeFlag { IsAdvanced: true })];
        Option[] shared = [.. options.Intersect(connection)];
        page.Table("Options", [.. options.Except(advanced).Except(shared).Select(Row)]);
        if (showsAll)
        {
            page.Table("Advanced options", [.. advanced.Select(Row)]);
            page.Table("Connection options", [.. shared.Select(Row)]);
        }
        else if (advanced.Length > 0)
            page.Paragraph("\n--help-all also lists the advanced options.");
        else if (shared.Length > 0)
            page.Lines("Connection options (see --help-all)", [string.Join(' ', shared.Select(static one => one.Name))]);
    }

    private static (string, string) Row(Option option) =>
        ($"{string.Join(", ", option.Aliases.Prepend(option.Name))} {option.HelpName}".TrimEnd(),
            option.Description + (option.Required ? " Required." : DefaultOf(option)));

    private static string NameOf(Argument argument) => argument.HelpName ?? argument.Name;

    private static string Usage(Argument argument) =>
        argument.Arity.MinimumNumberOfValues == 0 || argument.HasDefaultValue ? $" [{NameOf(argument)}]" : $" {NameOf(argument)}";

    private static string DefaultOf(Symbol symbol)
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
