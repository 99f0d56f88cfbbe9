using System.CommandLine;

namespace Regatta.Cli;

/// <summary>The hidden command <c>regatta docs</c> generates docs/reference/cli.md from the command tree.</summary>
internal static class DocsCommand
{
    public static Command Create(CommandContext context)
    {
        Command command = new("docs", "Print the reference of this program as Markdown.") { Hidden = true };
        command.SetAction(async (_, token) =>
        {
            // Use the defaults, not the current environment.
            CommandContext plain = context with { Environment = new Dictionary<string, string>() };
            OutputSink output = new(context.Output);
            output.WriteLine(Reference.Write(CommandLine.Tree(plain, withNodeOptions: true)));
            await output.FlushAsync(token);
            return ExitCode.Ok;
        });
        return command;
    }
}
