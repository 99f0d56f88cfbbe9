using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Completion;

internal static class ShellCompletionCommand
{
    private const string BashScript = """
        # bash completion for regatta. Load it with:  source <(regatta completion bash)
        _regatta() {
            local candidate line="${COMP_LINE:0:COMP_POINT}"
            # bash replaces only what follows the last : or =, and does not quote it.
            local kept="${line%"$2"}"
            kept="${kept##* }"
            COMPREPLY=()
            while IFS= read -r candidate; do
                printf -v candidate %q "${candidate#"$kept"}"
                [[ "$candidate" == "$2"* && "$candidate" != "''" ]] && COMPREPLY+=("$candidate")
            done < <(regatta "[suggest:${COMP_POINT}]" "${COMP_LINE}" 2>/dev/null)
            [[ "${COMPREPLY[0]}" != */ ]] || compopt -o nospace 2>/dev/null
        }
        complete -o default -F _regatta regatta
        """;

    private const string ZshScript = """
        #compdef regatta
        # zsh completion for regatta. Load it with:  source <(regatta completion zsh)
        _regatta() {
            local -a candidates
            candidates=("${(@f)$(regatta "[suggest:${CURSOR}]" "${BUFFER}" 2>/dev/null)}")
            compadd -S '' -- ${(M)candidates:#*/}
            compadd -- ${${candidates:#*/}:#}
        }
        compdef _regatta regatta
        """;

    private const string FishScript = """
        # fish completion for regatta. Load it with:  regatta completion fish | source
        complete -c regatta -f -a '(regatta "[suggest:"(commandline -C)"]" (commandline -b) 2>/dev/null)'
        """;

    public static Command Create(CommandContext context)
    {
        Dictionary<string, string> scripts = new() { ["bash"] = BashScript, ["zsh"] = ZshScript, ["fish"] = FishScript };
        Positional<string> shell = new("SHELL", "bash, zsh or fish.");
        shell.AcceptOnlyFromAmong([.. scripts.Keys]);
        Command command = new("completion",
            "Print a shell script that completes commands, options, tables and keys. Load it with `source <(regatta completion bash)`, "
                + "likewise for zsh, or with `regatta completion fish | source`.") { shell };
        command.SetAction((parsed, _) => context.PrintLineAsync(scripts[parsed.GetValue(shell)!]));
        return command;
    }
}
