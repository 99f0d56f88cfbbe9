using System.CommandLine.Parsing;
using System.Runtime.Versioning;
using System.Text.RegularExpressions;
using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>
/// A command for a system without a shell, such as our container image. It has only words, double quotes and the variables of
/// <c>regatta sync</c>, so a shell would run it in the same way.
/// </summary>
[UnsupportedOSPlatform("windows")]
internal sealed partial class ShellFreeCommand
{
    private const UnixFileMode Executable = UnixFileMode.UserExecute | UnixFileMode.GroupExecute | UnixFileMode.OtherExecute;

    private readonly string[] _arguments;

    /// <exception cref="CommandException">The command needs a shell, or its program cannot run.</exception>
    public ShellFreeCommand(string option, string command)
    {
        if (!PlainWordsRegex().IsMatch(VariableRegex().Replace(command, "_"))
            || CommandLineParser.SplitCommandLine(command).ToArray() is not [var name, .. var arguments])
            throw Error("it uses a shell's syntax");
        Program = FindProgram(name) ?? throw Error($"{name} is not an executable file");
        if (ReadInterpreter(Program) is { } interpreter && !File.Exists(interpreter))
            throw Error($"{name} needs {interpreter}");
        _arguments = arguments;

        CommandException Error(string reason) => CommandException.UsageError(
            $"cannot run the {option} command on this system, which has no /bin/sh: {reason}",
            "name a program and its arguments, in double quotes if necessary, or use an image with a shell");
    }

    public string Program { get; }

    public IEnumerable<string> ExpandArguments(IReadOnlyDictionary<string, string> variables) =>
        _arguments.Select(argument => VariableRegex().Replace(argument, match => variables[match.Groups["name"].Value]));

    private static string? FindProgram(string name)
    {
        string[] directories = name.Contains('/', StringComparison.Ordinal)
            ? [""]
            : Environment.GetEnvironmentVariable("PATH")?.Split(':') ?? [];
        return directories.Select(directory => Path.GetFullPath(Path.Combine(".", directory, name)))
            .FirstOrDefault(static path => File.Exists(path) && (File.GetUnixFileMode(path) & Executable) != 0);
    }

    private static string? ReadInterpreter(string program)
    {
        using StreamReader file = new(program);
        return file.Read() == '#' && file.Read() == '!' ? file.ReadLine()?.Trim().Split(' ', '\t')[0] : null;
    }

    [GeneratedRegex(@"\$(?<name>REGATTA_SYNC_(DIR|REVISION))\b|\$\{(?<name>REGATTA_SYNC_(DIR|REVISION))\}")]
    private static partial Regex VariableRegex();

    // A closing quote must end its word, because SplitCommandLine would begin a new word there.
    [GeneratedRegex("""^([^"$`\\'|&;<>()*?\[~#\n]|"[^"$`\\]*"(?!\S))*$""")]
    private static partial Regex PlainWordsRegex();
}
