using System.Text;
using Regatta.Cli.Output;
using Regatta.Platform;
using Regatta.Protocol.Channels;

namespace Regatta.Cli.Running;

/// <summary>
/// A command's access to the outside world: standard streams, environment variables, clock and so on. Tests substitute their own.
/// </summary>
internal sealed record CommandContext
{
    public required Stream Input { get; init; }

    public required bool InputIsTerminal { get; init; }

    public required Stream Output { get; init; }

    public required bool OutputIsTerminal { get; init; }

    /// <summary>Standard error, which carries the output meant for people: errors, prompts and progress.</summary>
    public required TextWriter StandardError { get; init; }

    public required bool IsStderrTerminal { get; init; }

    public required IReadOnlyDictionary<string, string> Environment { get; init; }

    /// <summary>Whether the NO_COLOR variable turns colors off (see no-color.org).</summary>
    public bool IsColorDisabled => Environment.TryGetValue("NO_COLOR", out string? value) && value.Length > 0;

    public string TemporaryDirectory =>
        Environment.GetValueOrDefault("TMPDIR") is { Length: > 0 } directory ? directory : Path.GetTempPath();

    public TimeProvider Clock { get; init; } = TimeProvider.System;

    /// <summary>Null if the process does not handle SIGHUP.</summary>
    public SighupListener? Sighup { get; init; }

    /// <summary>Is cancelled by SIGTERM, but not by Ctrl-C. Both also cancel the token that the command is given.</summary>
    public CancellationToken Sigterm { get; init; }

    /// <summary>See <see cref="SystemRootCertificates.Disable"/>. Null if the command shares its process with other work.</summary>
    public Action? SkipSystemRootCas { get; init; }

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    public OpenChannel? OpenChannel { get; init; }

    public async Task PrintAsync(Action<BufferedOutput> write)
    {
        BufferedOutput output = new(Output);
        write(output);
        await output.FlushAsync(CancellationToken.None);
    }

    public Task PrintLineAsync(string line) => PrintAsync(output => output.WriteLine(line));

    public static CommandContext ForCurrentProcess()
    {
        ThisProcess.UseUtf8Console();
        // A node's log goes to Console.Error.
        if (!StandardStreams.HasError)
            Console.SetError(TextWriter.Null);
        // Console.Error would use the locale's encoding; output is UTF-8 everywhere.
        StreamWriter error = new(
            new BestEffortOutput(StandardStreams.OpenError()), new UTF8Encoding(encoderShouldEmitUTF8Identifier: false))
        { AutoFlush = true };
        return new CommandContext
        {
            Input = new InterruptibleInput(StandardStreams.OpenInput() ?? new ClosedInput()),
            InputIsTerminal = !Console.IsInputRedirected,
            Output = StandardStreams.OpenOutput(),
            OutputIsTerminal = !Console.IsOutputRedirected,
            StandardError = TextWriter.Synchronized(error),
            IsStderrTerminal = !Console.IsErrorRedirected,
            Environment = ReadEnvironment(),
            SkipSystemRootCas = SystemRootCertificates.Disable,
        };
    }

    private static Dictionary<string, string> ReadEnvironment()
    {
        Dictionary<string, string> variables = new(ThisProcess.VariableNameComparer);
        foreach (System.Collections.DictionaryEntry entry in System.Environment.GetEnvironmentVariables())
            variables[(string)entry.Key] = (string?)entry.Value ?? "";
        return variables;
    }
}
