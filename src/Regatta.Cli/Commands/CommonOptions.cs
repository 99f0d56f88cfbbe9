using System.CommandLine;
using System.CommandLine.Parsing;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Security;

namespace Regatta.Cli.Commands;

/// <summary>Defines the command-line options that several commands share, and creates a <c>RegattaClient</c> from their values.</summary>
internal sealed class CommonOptions(CommandContext context)
{
    private static readonly string[] Formats = ["table", "json", "jsonl", "simple"];

    // These also connect to S3, an identity provider or etcd, to which --cacert does not apply.
    private static readonly string[] CommandsWithOtherServers = ["backup", LoginCommand.Name, "migrate"];

    public Option<string> Context { get; } = new("--context")
    {
        Description = "Saved connection to use (see `regatta context`). It overrides environment variables, but not other options.",
        HelpName = "NAME",
        Recursive = true,
        DefaultValueFactory = _ => Variable(context, SavedContexts.Variable, ""),
    };

    public Option<string> Endpoints { get; } = new("--endpoints")
    {
        Description =
            "Comma-separated list of nodes in one site, as HOST:PORT. To use TLS, write https://HOST:PORT or pass --cacert or --cert. If a "
                + "node is unavailable, reads fail over to the next one. Writes fail over only if they cannot have been applied.",
        HelpName = "HOST:PORT,...",
        Recursive = true,
        DefaultValueFactory = result => Default(context, result, "REGATTA_ENDPOINTS", static saved => saved.Endpoints, "127.0.0.1:8443"),
    };

    public Option<string> Table { get; } = new("--table", "-t")
    {
        Description = "Name of the table.",
        HelpName = "TABLE",
        Recursive = true,
        DefaultValueFactory = result => Default(context, result, "REGATTA_TABLE", static saved => saved.Table, "default"),
    };

    public Option<string> Timeout { get; } = new("--timeout")
    {
        Description = "Timeout for each request, or each message in a stream, such as 500ms, 5s or 1m.",
        HelpName = "DURATION",
        Recursive = true,
        DefaultValueFactory = _ => Variable(context, "REGATTA_TIMEOUT", "5s"),
    };

    public Option<string> Token { get; } = new("--token")
    {
        Description =
            "Token to authenticate with, from `regatta access token create`. The `regatta table` commands also accept the node's "
                + "tables.token. Prefer --token-file, because other users can see your command line.",
        HelpName = "TOKEN",
        Recursive = true,
        DefaultValueFactory = _ => Variable(context, "REGATTA_TOKEN", ""),
    };

    public Option<string> Certificate { get; } = OfFile(
        context, "--cert", "REGATTA_CERT", static saved => saved.Cert, "Client certificate to authenticate with (PEM).");

    public Option<string> Key { get; } = OfFile(context, "--key", "REGATTA_KEY", static saved => saved.Key,
        "Private key for --cert (PEM).");

    public Option<string> Authorities { get; } =
        OfFile(context, "--cacert", "REGATTA_CACERT", static saved => saved.Cacert,
            "CA certificate used to verify the nodes (PEM). Defaults to the operating system's trusted CAs.");

    public Option<string> TokenFile { get; } = OfFile(
        context, "--token-file", "REGATTA_TOKEN_FILE", static saved => saved.TokenFile,
        "Read the token from this file instead of --token.");

    public Option<string?> Output { get; } = MakeOutput();

    /// <summary>The --session option, which keeps read-your-writes consistency from one command to the next.</summary>
    public ValueOption<string?> Session { get; } = new("--session", "FILE",
        "Session file, created if it does not exist. Reads at any node or site see everything that earlier commands read or wrote using "
            + "this file. Do not share the file between concurrent commands.");

    /// <summary>The --forward option, which <see cref="ReadOptions"/> adds to the commands that read keys.</summary>
    public Flag Forward { get; } = new(
        "--forward", "Let the leader site answer if a follower site is too far behind for --session, --min-revision or --max-staleness.");

    /// <summary>The --message option of the commands that write keys.</summary>
    public ValueOption<string?> Message { get; } = new(
        "--message", "TEXT", "Describe the change, like a commit message. `regatta kv history` or `regatta release log` shows it.")
    { Aliases = { "-m" } };

    public IReadOnlyList<Option> ConnectionOptions => [Context, Endpoints, Timeout, Token, Certificate, Key, Authorities, TokenFile];

    public void AddConnection(Command command)
    {
        foreach (Option option in ConnectionOptions)
            command.Add(option);
    }

    /// <summary>Adds --output and the connection options to a command and its subcommands.</summary>
    public Command Connected(Command command)
    {
        command.Add(Output);
        AddConnection(command);
        return command;
    }

    /// <summary>Sets what a command does; the action returns the exit code.</summary>
    public Command Runs(Command command, Func<Invocation, CancellationToken, Task<int>> action)
    {
        command.SetAction(async (parsed, token) =>
        {
            await using ActiveSignIn? signIn = SignInFor(parsed) is { } saved ? await ActiveSignIn.StartAsync(saved, context, token) : null;
            if (signIn is null && NeedsOnlyGivenAuthorities(parsed))
                context.SkipSystemRoots?.Invoke();
            using Invocation run = new(parsed, this, context) { TokenSource = signIn is null ? null : () => signIn.Token };
            try
            {
                return await action(run, token);
            }
            // WrongPort probes the endpoint over the real network, so skip that diagnosis if a custom channel factory is in use.
            catch (RegattaException e) when (WrongPort.IsPossible(e) && context.OpenChannel is null)
            {
                throw await WrongPort.ExplainAsync(e, run.Connection, token);
            }
            catch (RegattaException e) when (ErrorReport.NoNodeAnswers(e) && run.Hints.OtherContexts() is [_, ..] others)
            {
                throw new CommandException(
                    ExitCode.Unreachable, e.Message, $"start the site, or try another one with{string.Join(" or", others.Take(3))}");
            }
        });
        return command;
    }

    /// <summary>Sets a command's action. The command exits with 0 unless the action throws.</summary>
    public Command Runs(Command command, Func<Invocation, CancellationToken, Task> action) => Runs(command, async (run, token) =>
    {
        await action(run, token);
        return ExitCode.Ok;
    });

    /// <summary>Builds the client's settings from the parsed command line.</summary>
    /// <exception cref="CommandException">An option's value is invalid.</exception>
    public ClientOptions Connection(ParseResult parsed)
    {
        ClientOptions options;
        try
        {
            options = ClientOptions.Of(parsed.GetValue(Endpoints)!);
        }
        catch (FormatException e)
        {
            throw CommandException.Usage("--endpoints: " + e.Message, "write HOST:PORT,HOST:PORT...");
        }

        TimeSpan timeout = Duration.Parse(parsed.GetValue(Timeout)!, "--timeout");
        string bearer = parsed.GetValue(Token) is { Length: > 0 } token ? token : ReadToken(parsed.GetValue(TokenFile) ?? "");
        if (bearer.Any(character => character is < ' ' or > '~'))
            throw CommandException.Usage(
                "the access token contains a line break or another character that is not printable ASCII",
                "check that the --token value or the --token-file contents are exactly what `regatta access token create` printed");
        CertificateFiles files = new()
        {
            Certificate = parsed.GetValue(Certificate) ?? "",
            Key = parsed.GetValue(Key) ?? "",
            Authorities = parsed.GetValue(Authorities) ?? "",
        };
        return options with
        {
            Timeout = timeout,
            Certificates = files == new CertificateFiles() ? null : files,
            Token = bearer,
            TokenSource = parsed.GetValue(Token) is { Length: > 0 } || !RotatingToken.IsIdToken(bearer)
                ? null
                : new RotatingToken(parsed.GetValue(TokenFile)!, bearer, context.Clock).Read,
            WriteMessage = parsed.GetValue(Message) ?? "",
            Session = parsed.GetValue(Session) is { } file ? SessionFile.Open(file, context.Error) : null,
            ForwardReads = parsed.GetValue(Forward),
            Clock = context.Clock,
            OpenChannel = context.OpenChannel,
        };
    }

    /// <summary>
    /// Finds the sign-in that <c>regatta login</c> saved for all of the command's endpoints. Null if there is none, or if the command was
    /// given a token or a certificate.
    /// </summary>
    public SavedSignIn? SignInFor(ParseResult parsed)
    {
        SignInFile file = new(context);
        // Even an empty token overrides the saved sign-in. Otherwise, a script whose secret is missing would run as the signed-in user.
        bool hasOwnIdentity = context.Environment.ContainsKey("REGATTA_TOKEN") || ((Option<string>[])[Token, TokenFile, Certificate])
            .Any(option => parsed.GetResult(option) is { } given && (!given.Implicit || parsed.GetValue(option) is { Length: > 0 }));
        if (hasOwnIdentity || !file.Exists || parsed.GetResult(Endpoints) is null || parsed.CommandResult.Command.Name == LoginCommand.Name)
            return null;
        ClientOptions connection = Connection(parsed);
        return file.Read().Find(saved => saved.Covers(connection)) is { } found
            ? found with { Nodes = SavedSignIn.NodesOf(connection) }
            : null;
    }

    public OutputFormat Format(ParseResult parsed, OutputFormat otherwise) => parsed.GetValue(Output) switch
    {
        "table" => OutputFormat.Table,
        "json" => OutputFormat.Json,
        "jsonl" => OutputFormat.JsonLines,
        "simple" => OutputFormat.Simple,
        _ => otherwise,
    };

    private bool NeedsOnlyGivenAuthorities(ParseResult parsed) =>
        parsed.GetResult(Authorities) is not null && parsed.GetValue(Authorities) is { Length: > 0 }
        && !parsed.RootCommandResult.Children.OfType<CommandResult>()
            .Any(static group => CommandsWithOtherServers.Contains(group.Command.Name));

    private static string ReadToken(string file) => file.Length > 0 ? UserFile.ReadText(file).Trim() : "";

    // Loads the saved connection settings that --context selects. The parser might not have computed that option's default yet, so if it
    // has no value, read its environment variable directly.
    private static SavedContext Saved(CommandContext context, SymbolResult result) => SavedContexts.Load(context.Environment).Find(
        result.GetValue<string>("--context") is { Length: > 0 } name ? name : Variable(context, SavedContexts.Variable, ""),
        context.Environment);

    private static Option<string> OfFile(
        CommandContext context, string name, string variable, Func<SavedContext, string?> saved, string description) => new(name)
        {
            Description = description,
            HelpName = "FILE",
            Recursive = true,
            DefaultValueFactory = result => Default(context, result, variable, saved, ""),
        };

    private static Option<string?> MakeOutput()
    {
        Option<string?> option = new("--output", "-o")
        {
            Description =
                "Output format: table (human-readable), json (one document), jsonl (one object per line) or simple (tab-separated fields).",
            HelpName = "table|json|jsonl|simple",
            Recursive = true,
        };
        option.CompletionSources.Add(Formats);
        option.Validators.Add(result =>
        {
            if (result.GetValueOrDefault<string?>() is { } text && !Formats.Contains(text))
                result.AddError($"--output must be {string.Join(", ", Formats[..^1])} or {Formats[^1]}, not {text}");
        });
        return option;
    }

    /// <summary>
    /// Computes an option's default from its environment variable and the active saved context (see <c>regatta context</c>). The variable
    /// takes precedence, unless the user chose the context explicitly with --context.
    /// </summary>
    private static string Default(
        CommandContext context, SymbolResult result, string variable, Func<SavedContext, string?> setting, string otherwise)
    {
        string? saved = setting(Saved(context, result));
        return saved is not null && result.GetResult("--context") is OptionResult { Implicit: false }
            ? saved
            : Variable(context, variable, saved ?? otherwise);
    }

    private static string Variable(CommandContext context, string name, string otherwise) =>
        context.Environment.TryGetValue(name, out string? value) && value.Length > 0 ? value : otherwise;
}
