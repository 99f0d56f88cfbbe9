using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>One run of a command: its parsed arguments, its client and its output. Not thread-safe.</summary>
internal sealed class CommandInvocation(ParseResult parsed, CommonCliOptions common, CommandContext context) : IDisposable
{
    private RegattaClient? _client;
    private ClientOptions? _sitePinnedOptions;

    public CommandContext Context => context;

    /// <exception cref="CommandException">The value of a connection option is wrong.</exception>
    public ClientOptions ConnectionOptions =>
        _sitePinnedOptions ?? (IdTokenProvider is null
            ? common.GetClientOptions(parsed)
            : common.GetClientOptions(parsed) with { TokenSource = IdTokenProvider });

    /// <summary>Supplies the current OpenID Connect ID token. Null unless the command uses a sign-in from <c>regatta login</c>.</summary>
    public Func<string>? IdTokenProvider { get; init; }

    public RegattaClient Client => _client ??= new RegattaClient(ConnectionOptions);

    public SuggestedConnectionFlags SuggestedFlags => new(parsed, common, context.Environment);

    public string Table => Get(common.Table);

    public ByteString TableNameUtf8 => ByteString.CopyFromUtf8(Table);

    public bool HasOutputFormat => Get(common.OutputFormatOption) is not null;

    public bool HasExplicitTimeout =>
        IsSpecified(common.Timeout) || context.Environment.GetValueOrDefault("REGATTA_TIMEOUT") is { Length: > 0 };

    /// <summary>Values can be secrets, and what does not go to a terminal usually goes to a log.</summary>
    public bool PlanShowsValues(bool isTerminal) => Get(common.ShowValuesFlag) || (isTerminal && !HasOutputFormat);

    public bool IsSpecified(Option option) => parsed.GetResult(option) is { Implicit: false };

    public T Get<T>(Option<T> option) => parsed.GetValue(option)!;

    public T Get<T>(Argument<T> argument) => parsed.GetValue(argument)!;

    /// <summary>Restricts all further calls to one site, and returns its name; see <see cref="SingleSiteEndpoints"/>.</summary>
    public async Task<string> PinSiteAsync(CancellationToken token)
    {
        SingleSiteEndpoints pin = await SingleSiteEndpoints.FindAsync(ConnectionOptions, token);
        _client?.Dispose();
        (_sitePinnedOptions, _client) = (pin.RestrictToSite(ConnectionOptions), null);
        return pin.Site.Name;
    }

    public OutputFormat GetFormat(OutputFormat fallback = OutputFormat.Simple) => common.GetFormat(parsed, fallback);

    public Task PrintRowsAsync(string[] columns, IEnumerable<object?[]> rows, OutputFormat fallback = OutputFormat.Table) =>
        context.PrintAsync(output => ResultPrinter.Write(output, GetFormat(fallback), columns, rows));

    public Task PrintFieldsAsync(params (string Name, object? Value)[] fields) =>
        context.PrintAsync(output => ResultPrinter.WriteOne(output, GetFormat(), fields));

    /// <summary>
    /// Clears the screen before a repeating command prints its table again. If the output is not a terminal, prints an empty line instead.
    /// </summary>
    public Task ClearScreenAsync()
    {
        if (GetFormat(OutputFormat.Table) == OutputFormat.Table)
            return context.PrintLineAsync(context.OutputIsTerminal ? "\e[H\e[2J" : "");
        return Task.CompletedTask;
    }

    public void Warn(string message, string hint = "") => CliErrorPrinter.Write(context.StandardError, message, hint);

    /// <summary>Runs <paramref name="show"/> every second, until Ctrl-C.</summary>
    public async Task RepeatUntilInterruptedAsync(Func<Task> show, CancellationToken interrupted)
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
