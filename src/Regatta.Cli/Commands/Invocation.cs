using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>One run of a command: its parsed arguments, its client and its output. Not thread-safe.</summary>
internal sealed class Invocation(ParseResult parsed, CommonOptions common, CommandContext context) : IDisposable
{
    private RegattaClient? _client;
    private ClientOptions? _pinned;

    public CommandContext Context => context;

    /// <exception cref="CommandException">The value of a connection option is wrong.</exception>
    public ClientOptions Connection =>
        _pinned ?? (TokenSource is null ? common.Connection(parsed) : common.Connection(parsed) with { TokenSource = TokenSource });

    /// <summary>Supplies the current OpenID Connect ID token. Null unless the command uses a sign-in from <c>regatta login</c>.</summary>
    public Func<string>? TokenSource { get; init; }

    /// <summary>The client for <see cref="Connection"/>; created at its first use.</summary>
    public RegattaClient Client => _client ??= new RegattaClient(Connection);

    public ConnectionHints Hints => new(parsed, common, context.Environment);

    public string Table => Get(common.Table);

    public ByteString TableBytes => ByteString.CopyFromUtf8(Table);

    /// <summary>Whether --output was given.</summary>
    public bool HasFormat => Get(common.Output) is not null;

    /// <summary>Whether the user has set a timeout, with --timeout or its variable.</summary>
    public bool HasTimeout => IsGiven(common.Timeout) || context.Environment.GetValueOrDefault("REGATTA_TIMEOUT") is { Length: > 0 };

    public bool IsGiven(Option option) => parsed.GetResult(option) is { Implicit: false };

    public T Get<T>(Option<T> option) => parsed.GetValue(option)!;

    public T Get<T>(Argument<T> argument) => parsed.GetValue(argument)!;

    /// <summary>Restricts all further calls to one site, and returns its name; see <see cref="SitePin"/>.</summary>
    public async Task<string> PinSiteAsync(CancellationToken token)
    {
        SitePin pin = await SitePin.FindAsync(Connection, token);
        _client?.Dispose();
        (_pinned, _client) = (pin.Restrict(Connection), null);
        return pin.Site.Name;
    }

    /// <summary>Returns the format selected with --output, or the given default.</summary>
    public OutputFormat Format(OutputFormat otherwise = OutputFormat.Simple) => common.Format(parsed, otherwise);

    /// <summary>Prints a list; by default as a table.</summary>
    public Task PrintRowsAsync(string[] columns, IEnumerable<object?[]> rows, OutputFormat otherwise = OutputFormat.Table) =>
        context.PrintAsync(output => Records.Write(output, Format(otherwise), columns, rows));

    /// <summary>Prints one record; by default as "name value" lines.</summary>
    public Task PrintFieldsAsync(params (string Name, object? Value)[] fields) =>
        context.PrintAsync(output => Records.WriteOne(output, Format(), fields));

    /// <summary>
    /// Clears the screen before a repeating command prints its table again. If the output is not a terminal, prints an empty line instead.
    /// </summary>
    public Task ClearScreenAsync() => Format(OutputFormat.Table) == OutputFormat.Table
        ? context.PrintLineAsync(context.OutputIsTerminal ? "\e[H\e[2J" : "")
        : Task.CompletedTask;

    /// <summary>Prints a problem on standard error; the command goes on.</summary>
    public void Warn(string message, string hint = "") => ErrorReport.Write(context.Error, message, hint);

    /// <summary>Runs <paramref name="show"/> every second, until Ctrl-C.</summary>
    public async Task RepeatAsync(Func<Task> show, CancellationToken interrupted)
    {
        using PeriodicTimer timer = new(TimeSpan.FromSeconds(1), context.Clock);
        try
        {
            do
                await show();
            while (await timer.WaitForNextTickAsync(interrupted));
        }
        catch (OperationCanceledException) when (interrupted.IsCancellationRequested)
        {
            // Ctrl-C is the normal way to end a repeating command.
        }
    }

    public void Dispose() => _client?.Dispose();
}
