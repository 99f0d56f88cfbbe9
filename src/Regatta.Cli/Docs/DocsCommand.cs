using System.CommandLine;
using Regatta.Cli.Running;

namespace Regatta.Cli.Docs;

/// <summary>The hidden command <c>regatta docs</c> generates docs/reference/cli.md from the command tree.</summary>
internal static class DocsCommand
{
    /// <param name="tree">Builds the whole command tree.</param>
    public static Command Create(CommandContext context, Func<CommandContext, RootCommand> tree)
    {
        Command command = new("docs", "Print the reference of this program as Markdown.") { Hidden = true };
        command.SetAction((_, _) =>
        {
            // Use the defaults, not the current environment.
            CommandContext plain = context with { Environment = new Dictionary<string, string>() };
            return context.PrintLineAsync(Reference.Write(tree(plain)));
        });
        return command;
    }
}
