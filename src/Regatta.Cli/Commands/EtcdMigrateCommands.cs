using System.CommandLine;
using Regatta.Cli.Imports;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Etcd;
using Regatta.Security;

namespace Regatta.Cli.Commands;

internal sealed class EtcdMigrateCommands(CommonCliOptions common)
{
    /// <summary>The minimum timeout, long enough for calls that read or write many keys.</summary>
    private static readonly TimeSpan MinCallTimeout = TimeSpan.FromMinutes(1);

    private readonly Positional<string> _targetTableArgument = new("TABLE", "Name of the table that receives the keys.");

    private readonly ValueOption<string> _etcdEndpointsOption = new("--from", "HOST:PORT,...",
        "Comma-separated list of etcd endpoints. To use TLS, write https://HOST:PORT or pass --from-cacert or --from-cert.")
    { Recursive = true, Required = true };

    private readonly ValueOption<string?> _etcdCaCertOption =
        CreateOption("--from-cacert", "FILE", "CA certificate used to verify etcd (PEM).");
    private readonly ValueOption<string?> _etcdClientCertOption = CreateOption("--from-cert", "FILE", "Client certificate for etcd (PEM).");
    private readonly ValueOption<string?> _etcdTlsKeyOption = CreateOption("--from-key", "FILE", "Private key for --from-cert (PEM).");
    private readonly ValueOption<string?> _etcdUserOption =
        CreateOption("--from-user", "NAME", "An etcd user with permission to read all keys.");
    private readonly ValueOption<string?> _passwordFileOption = CreateOption("--from-password-file", "FILE",
        "File containing the password for --from-user.");

    public static Command Create(CommonCliOptions common) => new EtcdMigrateCommands(common).Create();

    private static ValueOption<string?> CreateOption(string name, string valueName, string description) =>
        new(name, valueName, description) { Recursive = true };

    private Command Create() => common.WithClientOptions(new Command(
        "migrate", "Migrate a running etcd cluster into a table, preserving revisions, versions and leases. Nothing is written to etcd.")
    {
        BuildStart(), BuildFinish(), _etcdEndpointsOption, _etcdCaCertOption, _etcdClientCertOption, _etcdTlsKeyOption, _etcdUserOption,
        _passwordFileOption,
    });

    private Command BuildStart()
    {
        ValueOption<uint> history = new("--history", "REVISIONS",
            "Number of recent revisions to import history for, if etcd still has them. Watches can resume from these revisions.",
            100_000);
        Flag once = new("--once", "Exit once the table is caught up and verified, instead of continuing to follow etcd.");
        Flag restart = new("--restart", "Discard an unfinished migration of the table and start over.");
        Command command = new(
            "start",
            "Copy etcd into a new or empty table, verify the copy, and follow etcd's changes until you press Ctrl-C. Run the command again "
                + "to resume. Until you run `regatta migrate finish`, clients can only read and watch the table, and its leases do not "
                + "expire.")
        {
            _targetTableArgument, history, once, restart,
        };
        return SetAction(command, async (run, import, token) =>
        {
            try
            {
                if (await import.RunAsync(run.Get(history), run.Get(restart), follow: !run.Get(once), token) is var (revision, keys))
                    await run.PrintFieldsAsync(("revision", revision), ("keys", keys));
                else
                    await run.PrintFieldsAsync(("finished", run.Get(_targetTableArgument)));
            }
            catch (OperationCanceledException) when (token.IsCancellationRequested && import.IsApplyingLiveChanges)
            {
                // Ctrl-C is the normal way to stop following etcd.
            }
        });
    }

    private Command BuildFinish()
    {
        Flag dryRun = new("--dry-run",
            "Only check, and exit with 1 if the check fails. During a migration, compares every key with etcd at the same revision, "
                + "and checks that no client writes to etcd. After it, checks that etcd has accepted no later writes.");
        Command command = new(
            "finish",
            "Complete the migration: copy the remaining changes and all leases, verify the table, and make it writable. Disconnect all "
                + "clients from etcd first. The command fails if any are still writing.") { _targetTableArgument, dryRun };
        return SetAction(command, async (run, import, token) =>
        {
            if (!run.Get(dryRun))
            {
                await run.PrintFieldsAsync(("revision", await import.FinishAsync(token)));
                return;
            }

            (long revision, long? keys) = await import.VerifyAsync(token);
            await run.PrintFieldsAsync(("revision", revision), keys is null ? ("later_writes", 0L) : ("keys", keys));
        });
    }

    private Command SetAction(Command command, Func<CommandInvocation, EtcdImport, CancellationToken, Task> action) =>
        common.SetAction(command, async (run, token) =>
        {
            ClientOptions etcdOptions = GetEtcdOptions(run);
            AuthenticateRequest? credentials = GetEtcdCredentials(run);
            if (credentials is not null)
                PlaintextCheck.ThrowIfExposed(etcdOptions, "password", _etcdEndpointsOption.Name, _etcdCaCertOption.Name);
            using EtcdConnection etcd = new(etcdOptions, credentials);
            // Disable sessions. The migration's reads are linearizable anyway, and `migrate start --restart` would invalidate the session.
            ClientOptions options = run.ConnectionOptions;
            using RegattaClient client = new(options with { Timeout = GetTimeout(options), Session = Session.None });
            try
            {
                await action(run, new EtcdImport(new EtcdReader(etcd), client, run.Get(_targetTableArgument), run.Context), token);
            }
            catch (EtcdException e)
            {
                throw e.ToCommandException();
            }
            catch (EtcdHistoryLostException e)
            {
                throw new CommandException(
                    ExitCode.Failed, $"the migration cannot continue: {e.Message}",
                    "run `regatta migrate start --restart` to discard the partial copy and start over");
            }
        });

    private static TimeSpan GetTimeout(ClientOptions options) => options.Timeout < MinCallTimeout ? MinCallTimeout : options.Timeout;

    private ClientOptions GetEtcdOptions(CommandInvocation run)
    {
        CertificateFiles files =
            new()
            {
                Certificate = run.Get(_etcdClientCertOption) ?? "",
                Key = run.Get(_etcdTlsKeyOption) ?? "",
                Authorities = run.Get(_etcdCaCertOption) ?? "",
            };
        try
        {
            return ClientOptions.Of(run.Get(_etcdEndpointsOption)) with
            {
                Timeout = GetTimeout(run.ConnectionOptions),
                Certificates = files == new CertificateFiles() ? null : files,
                Clock = run.Context.Clock,
            };
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError("--from: " + e.Message, "list etcd's endpoints as HOST:PORT, separated by commas");
        }
    }

    private AuthenticateRequest? GetEtcdCredentials(CommandInvocation run) =>
        (run.Get(_etcdUserOption), run.Get(_passwordFileOption)) switch
        {
            (null, null) => null,
            ({ } user, { } file) =>
                new AuthenticateRequest { Name = user, Password = FileArgumentReader.ReadText(file).TrimEnd('\r', '\n') },
            _ => throw CommandException.UsageError("--from-user and --from-password-file must be used together"),
        };
}
