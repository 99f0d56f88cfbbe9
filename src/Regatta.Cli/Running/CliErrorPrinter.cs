using Grpc.Core;
using Regatta.Backups;
using Regatta.Client;
using Regatta.Platform;
using Regatta.Protocol.Channels;
using Regatta.Security;
using Regatta.Storage;

namespace Regatta.Cli.Running;

/// <summary>Converts an exception to an exit code, and prints the reason and what to do on standard error.</summary>
internal static class CliErrorPrinter
{
    public const string ClientPortHint = "a node's client port (api.address, 8443 by default)";

    public static int Write(Exception exception, CommandContext context, CancellationToken interrupted)
    {
        (int code, string message, string hint) = Describe(exception, interrupted);
        if (message.Length > 0)
            Write(context.StandardError, message, hint);
        return code;
    }

    public static void Write(TextWriter error, string message, string hint)
    {
        (message, hint) = (UrlPasswords.Mask(message), UrlPasswords.Mask(hint));
        // The message can come from a relay, if the node forwarded the call.
        error.WriteLine("regatta: " + string.Join('\n', message.ReplaceLineEndings("\n").Split('\n').Select(CertificateNames.Printable)));
        if (hint.Length > 0)
            error.WriteLine("  " + hint);
    }

    public static (int Code, string Message, string Hint) Describe(Exception exception, CancellationToken interrupted) => exception switch
    {
        ClosedPipeException => (ExitCode.ClosedPipe, "", ""),
        CommandException e => (e.ExitCode, e.Message, e.Hint),
        RegattaException { Status: StatusCode.Unimplemented, Reason: ErrorReasons.UnknownMethod or "" } => (
            ExitCode.Failed, "the port in --endpoints does not serve this command",
            $"if it is an etcd or replication port, use {ClientPortHint}; otherwise check the node's version"),
        RegattaException e => (ToExitCode(e.Kind), e.Message, GetHint(e)),
        OperationCanceledException when interrupted.IsCancellationRequested =>
            (ExitCode.Interrupted, "interrupted", (exception.InnerException as RegattaException)?.Hint ?? ""),
        CertificateException => (ExitCode.Usage, exception.Message, ""),
        SourceUnavailableException { InnerException: RegattaException inner } => Describe(inner, interrupted),
        BackupException or StorageException or InvalidDataException or IOException or UnauthorizedAccessException =>
            (ExitCode.Failed, exception.Message, ""),
        _ => (ExitCode.Failed, "this is a bug: " + exception, "please report it with the text above"),
    };

    /// <summary>Whether the call failed because of a connection error. False if a node replied that it is unavailable.</summary>
    public static bool IsConnectionError(RegattaException e) => e is
    {
        Kind: FailureKind.Unreachable, Status: StatusCode.Unavailable, InnerException: RpcException { Status.DebugException: not null },
    };

    private static int ToExitCode(FailureKind kind) => kind switch
    {
        FailureKind.Unreachable or FailureKind.TimedOut => ExitCode.Unreachable,
        FailureKind.OutcomeUnknown => ExitCode.OutcomeUnknown,
        FailureKind.Applied => ExitCode.Applied,
        _ => ExitCode.Failed,
    };

    private static string GetHint(RegattaException e) => e switch
    {
        { Reason: ErrorReasons.TableNotFound } =>
            "see `regatta table list`, or create a table with `regatta table create NAME`; commands on keys select it with -t",
        _ when IsConnectionError(e) => "start a node with `regatta dev`, or use --endpoints with the address of a running one",
        { Kind: FailureKind.Unreachable, Status: StatusCode.Unavailable } => "try again, or run `regatta status` to see what is wrong",
        { Kind: FailureKind.TimedOut } => "allow more time with --timeout, or try again",
        { Reason: ErrorReasons.TablesTokenRefused } => "pass the node's tables.token with --token or REGATTA_TOKEN",
        { Status: StatusCode.Unauthenticated } => "run `regatta login`, or use --cert and --key, or --token-file",
        _ => e.Hint,
    };
}
