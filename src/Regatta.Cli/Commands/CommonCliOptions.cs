using System.CommandLine;
using System.CommandLine.Parsing;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Platform;
using Regatta.Security;

namespace Regatta.Cli.Commands;

internal sealed class CommonCliOptions(CommandContext context)
{
    private static readonly string[] OutputFormatNames = ["table", "json", "jsonl", "simple"];

    // These also connect to S3, an identity provider or etcd, to which --cacert does not apply.
    private static readonly string[] CommandsUsingExternalServers = ["backup", LoginCommand.Name, "migrate"];

    public Option<string> ContextName { get; } = new("--context")
    {
        Description = "Saved connection to use (see `regatta context`). It overrides environment variables, but not other options.",
        HelpName = "NAME",
        Recursive = true,
        DefaultValueFactory = _ => GetEnvironmentVariable(context, SavedContexts.ContextEnvVar, ""),
    };

    public Option<string> Endpoints { get; } = new("--endpoints")
    {
        Description =
            "Comma-separated list of nodes in one site, as HOST:PORT. To use TLS, write https://HOST:PORT or pass --cacert or --cert. If a "
                + "node is unavailable, reads fail over to the next one. Writes fail over only if they cannot have been applied.",
        HelpName = "HOST:PORT,...",
        Recursive = true,
        DefaultValueFactory = result =>
            ResolveDefault(context, result, "REGATTA_ENDPOINTS", static saved => saved.Endpoints, "127.0.0.1:8443"),
    };

    public Option<string> Table { get; } = new("--table", "-t")
    {
        Description = "Name of the table.",
        HelpName = "TABLE",
        Recursive = true,
        DefaultValueFactory = result => ResolveDefault(context, result, "REGATTA_TABLE", static saved => saved.Table, "default"),
    };

    public Option<string> Timeout { get; } = new("--timeout")
    {
        Description = "Timeout for each request, or each message in a stream, such as 500ms, 5s or 1m.",
        HelpName = "DURATION",
        Recursive = true,
        DefaultValueFactory = _ => GetEnvironmentVariable(context, "REGATTA_TIMEOUT", "5s"),
    };

    public Option<string> BearerToken { get; } = new("--token")
    {
        Description =
            "Token to authenticate with, from `regatta access token create`. The `regatta table` commands also accept the node's "
                + "tables.token. Prefer --token-file, because other users can see your command line.",
        HelpName = "TOKEN",
        Recursive = true,
        DefaultValueFactory = _ => GetEnvironmentVariable(context, "REGATTA_TOKEN", ""),
    };

    public Option<string> TlsCertificateFile { get; } = CreateFileOption(
        context, "--cert", "REGATTA_CERT", static saved => saved.Cert, "Client certificate to authenticate with (PEM).");

    public Option<string> TlsKeyFile { get; } = CreateFileOption(context, "--key", "REGATTA_KEY", static saved => saved.Key,
        "Private key for --cert (PEM).");

    public Option<string> CaCertificateFile { get; } =
        CreateFileOption(context, "--cacert", "REGATTA_CACERT", static saved => saved.Cacert,
            "CA certificate used to verify the nodes (PEM). Defaults to the operating system's trusted CAs.");

    public Option<string> TokenFile { get; } = CreateFileOption(
        context, "--token-file", "REGATTA_TOKEN_FILE", static saved => saved.TokenFile,
        "Read the token from this file instead of --token.");

    public Option<string?> OutputFormatOption { get; } = CreateOutputOption();

    /// <summary>The --session option, which keeps read-your-writes consistency from one command to the next.</summary>
    public ValueOption<string?> SessionFileOption { get; } = new("--session", "FILE",
        "Session file, created if it does not exist. Reads at any node or site see everything that earlier commands read or wrote using "
            + "this file. Do not share the file between concurrent commands.");

    public Flag ForwardReadsFlag { get; } = new(
        "--forward", "Let the leader site answer if a follower site is too far behind for --session, --min-revision or --max-staleness.");

    public ValueOption<string?> WriteMessageOption { get; } = new(
        "--message", "TEXT", "Describe the change, like a commit message. `regatta kv history` or `regatta release log` shows it.")
    { Aliases = { "-m" } };

    public Flag ShowValuesFlag { get; } = new("--show-values", "Show values in the plan even if it does not go to a terminal.");

    public IReadOnlyList<Option> ConnectionOptions =>
        [ContextName, Endpoints, Timeout, BearerToken, TlsCertificateFile, TlsKeyFile, CaCertificateFile, TokenFile];

    public void AddConnectionOptions(Command command)
    {
        foreach (Option option in ConnectionOptions)
            command.Add(option);
    }

    public Command WithClientOptions(Command command)
    {
        command.Add(OutputFormatOption);
        AddConnectionOptions(command);
        return command;
    }

    public Command SetAction(Command command, Func<CommandInvocation, CancellationToken, Task<int>> action)
    {
        command.SetAction(async (parsed, token) =>
        {
            await using IdTokenRenewer? signIn = FindSignIn(parsed) is { } saved
                ? await IdTokenRenewer.StartAsync(saved, context, token)
                : null;
            if (signIn is null && CanSkipSystemRootCas(parsed))
                context.SkipSystemRootCas?.Invoke();
            using CommandInvocation run = new(parsed, this, context) { IdTokenProvider = signIn is null ? null : () => signIn.IdToken };
            try
            {
                return await action(run, token);
            }
            // WrongPortDiagnosis probes the endpoint over the real network, so skip that diagnosis if a custom channel factory is in use.
            catch (RegattaException e) when (WrongPortDiagnosis.AppliesTo(e) && context.OpenChannel is null)
            {
                throw await WrongPortDiagnosis.DiagnoseAsync(e, run.ConnectionOptions, token);
            }
            catch (RegattaException e)
                when (CliErrorPrinter.IsConnectionError(e) && run.SuggestedFlags.GetOtherContexts() is [_, ..] otherContexts)
            {
                throw new CommandException(
                    ExitCode.Unreachable, e.Message, $"start the site, or try another one with{string.Join(" or", otherContexts.Take(3))}");
            }
            // Most commands print after their change, so the exit code must not say that nothing was written.
            catch (OutputFailedException e)
            {
                throw new CommandException(
                    ExitCode.OutcomeUnknown, e.Message, "if the command changes something, check whether it did before you repeat it");
            }
        });
        return command;
    }

    /// <summary>The command exits with 0 unless the action throws.</summary>
    public Command SetAction(Command command, Func<CommandInvocation, CancellationToken, Task> action) =>
        SetAction(command, async (run, token) =>
        {
            await action(run, token);
            return ExitCode.Ok;
        });

    /// <exception cref="CommandException">An endpoint is invalid.</exception>
    public static ClientOptions ParseEndpoints(string endpoints)
    {
        try
        {
            return ClientOptions.Of(endpoints);
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError("--endpoints: " + e.Message, "write HOST:PORT,HOST:PORT...");
        }
    }

    /// <exception cref="CommandException">An option's value is invalid.</exception>
    public ClientOptions GetClientOptions(ParseResult parsed)
    {
        ClientOptions options = ParseEndpoints(parsed.GetValue(Endpoints)!);
        TimeSpan timeout = DurationArgument.Parse(parsed.GetValue(Timeout)!, "--timeout");
        string bearer = parsed.GetValue(BearerToken) is { Length: > 0 } token ? token : ReadTokenFile(parsed.GetValue(TokenFile) ?? "");
        if (bearer.Any(character => character is < ' ' or > '~'))
            throw CommandException.UsageError(
                "the access token contains a line break or another character that is not printable ASCII",
                "check that the --token value or the --token-file contents are exactly what `regatta access token create` printed");
        CertificateFiles files = new()
        {
            Certificate = parsed.GetValue(TlsCertificateFile) ?? "",
            Key = parsed.GetValue(TlsKeyFile) ?? "",
            Authorities = parsed.GetValue(CaCertificateFile) ?? "",
        };
        bool isTokenFromFile = string.IsNullOrEmpty(parsed.GetValue(BearerToken)) && bearer.Length > 0;
        options = options with
        {
            Timeout = timeout,
            Certificates = files == new CertificateFiles() ? null : files,
            Token = bearer,
            TokenSource = isTokenFromFile ? new RotatingTokenFile(parsed.GetValue(TokenFile)!, bearer).Read : null,
            WriteMessage = parsed.GetValue(WriteMessageOption) ?? "",
            Session = parsed.GetValue(SessionFileOption) is { } file ? SessionTokenFile.Open(file, context.StandardError) : null,
            ForwardReads = parsed.GetValue(ForwardReadsFlag),
            Clock = context.Clock,
            OpenChannel = context.OpenChannel,
        };
        if (bearer.Length > 0)
            PlaintextCheck.ThrowIfExposed(options, "token", Endpoints.Name, CaCertificateFile.Name);
        return options;
    }

    /// <summary>
    /// Finds the sign-in that <c>regatta login</c> saved for all of the command's endpoints. Null if there is none, or if the command was
    /// given a token or a certificate.
    /// </summary>
    public SavedSignIn? FindSignIn(ParseResult parsed)
    {
        SignInFile file = new(context);
        bool hasCredential = ((Option<string>[])[BearerToken, TokenFile, TlsCertificateFile])
            .Any(option => parsed.GetResult(option) is not null && parsed.GetValue(option) is { Length: > 0 });
        if (hasCredential || !file.Exists || parsed.GetResult(Endpoints) is null || parsed.CommandResult.Command.Name == LoginCommand.Name)
            return null;
        ClientOptions connection = GetClientOptions(parsed);
        if (file.Read().Find(saved => saved.IsValidFor(connection)) is not { } signIn)
            return null;
        return signIn with { Nodes = SavedSignIn.GetNodeIdentifiers(connection) };
    }

    public OutputFormat GetFormat(ParseResult parsed, OutputFormat fallback) =>
        ParseFormat(parsed.GetValue(OutputFormatOption)) ?? fallback;

    /// <returns>Null if the option was not given.</returns>
    public static OutputFormat? ParseFormat(string? name) => name switch
    {
        "table" => OutputFormat.Table,
        "json" => OutputFormat.Json,
        "jsonl" => OutputFormat.JsonLines,
        "simple" => OutputFormat.Simple,
        _ => null,
    };

    public static Option<string?> CreateOutputOption()
    {
        Option<string?> option = new("--output", "-o")
        {
            Description =
                "Output format: table (human-readable), json (one document), jsonl (one object per line) or simple (tab-separated fields).",
            HelpName = "table|json|jsonl|simple",
            Recursive = true,
        };
        option.CompletionSources.Add(OutputFormatNames);
        option.Validators.Add(result =>
        {
            if (result.GetValueOrDefault<string?>() is { } text && !OutputFormatNames.Contains(text))
                result.AddError($"--output must be {string.Join(", ", OutputFormatNames[..^1])} or {OutputFormatNames[^1]}, not {text}");
        });
        return option;
    }

    private bool CanSkipSystemRootCas(ParseResult parsed) =>
        parsed.GetResult(CaCertificateFile) is not null && parsed.GetValue(CaCertificateFile) is { Length: > 0 }
        && !parsed.RootCommandResult.Children.OfType<CommandResult>()
            .Any(static group => CommandsUsingExternalServers.Contains(group.Command.Name));

    // Without a token, the command would run with the rights of the certificate.
    private static string ReadTokenFile(string file)
    {
        if (file.Length == 0)
            return "";
        if (FileArgumentReader.ReadText(file).Trim() is { Length: > 0 } token)
            return token;
        throw CommandException.UsageError($"the token file {file} is empty", "save the output of `regatta access token create` in it");
    }

    // Loads the saved connection settings that --context selects. The parser has not checked that option yet, and might not have
    // computed its default, so read its word or its environment variable directly.
    private static SavedContext LoadSavedContext(CommandContext context, SymbolResult result) =>
        SavedContexts.Load(context.Environment).Find(
            result.GetResult("--context")?.Tokens is [.., { Value: { Length: > 0 } name }]
                ? name
                : GetEnvironmentVariable(context, SavedContexts.ContextEnvVar, ""),
            context.Environment);

    private static Option<string> CreateFileOption(
        CommandContext context, string name, string variable, Func<SavedContext, string?> saved, string description) => new(name)
        {
            Description = description,
            HelpName = "FILE",
            Recursive = true,
            DefaultValueFactory = result => ResolveDefault(context, result, variable, saved, ""),
        };

    /// <summary>
    /// Computes an option's default from its environment variable and the active saved context (see <c>regatta context</c>). The variable
    /// takes precedence, unless the user chose the context explicitly with --context.
    /// </summary>
    private static string ResolveDefault(
        CommandContext context, SymbolResult result, string variable, Func<SavedContext, string?> setting, string fallback)
    {
        string? saved = setting(LoadSavedContext(context, result));
        if (saved is not null && result.GetResult("--context") is OptionResult { Implicit: false })
            return saved;
        return GetEnvironmentVariable(context, variable, saved ?? fallback);
    }

    private static string GetEnvironmentVariable(CommandContext context, string name, string fallback) =>
        context.Environment.TryGetValue(name, out string? value) && value.Length > 0 ? value : fallback;
}
