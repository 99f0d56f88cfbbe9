using System.CommandLine;
using Regatta.Cli.Imports;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Etcd;
using Regatta.Security;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta import</c>: moves the content of a running etcd into a table.</summary>
internal sealed class ImportCommands(CommonOptions common)
{
    /// <summary>For calls that read or write many keys.</summary>
    private static readonly TimeSpan LeastTimeout = TimeSpan.FromMinutes(1);

    private readonly ValueOption<string> _from = new("--from", "HOST:PORT,...",
        "Comma-separated list of etcd endpoints. To use TLS, write https://HOST:PORT or pass --from-cacert or --from-cert.")
    { Recursive = true, Required = true };

    private readonly ValueOption<string?> _authorities = Shared("--from-cacert", "FILE", "CA certificate used to verify etcd (PEM).");
    private readonly ValueOption<string?> _certificate = Shared("--from-cert", "FILE", "Client certificate for etcd (PEM).");
    private readonly ValueOption<string?> _key = Shared("--from-key", "FILE", "Private key for --from-cert (PEM).");
    private readonly ValueOption<string?> _user = Shared("--from-user", "NAME", "An etcd user with permission to read all keys.");
    private readonly ValueOption<string?> _password = Shared("--from-password-file", "FILE",
        "File containing the password for --from-user.");

    public static Command Create(CommonOptions common) => new ImportCommands(common).Create();

    private static ValueOption<string?> Shared(string name, string valueName, string description) =>
        new(name, valueName, description) { Recursive = true };

    private Command Create() => common.Connected(new Command(
        "import", "Migrate a running etcd cluster into a table, preserving revisions, versions and leases. Nothing is written to etcd.")
    {
        MakeEtcd(), MakeFinish(), MakeVerify(), common.Table, _from, _authorities, _certificate, _key, _user, _password,
    });

    private Command MakeEtcd()
    {
        ValueOption<uint> history = new("--history", "REVISIONS",
            "Number of recent revisions to import history for, if etcd still has them. Watches can resume from these revisions.",
            100_000);
        Flag once = new("--once", "Exit once the table is caught up and verified, instead of continuing to follow etcd.");
        Flag restart = new("--restart", "Discard an unfinished import of the table and start over.");
        Command command = new(
            "etcd",
            "Copy etcd into a new or empty table, verify the copy, and follow etcd's changes until you press Ctrl-C. Run the command again "
                + "to resume. Until you run `regatta import finish`, clients can only read and watch the table, and its leases do not "
                + "expire.")
        {
            history, once, restart,
        };
        return Runs(command, async (run, import, token) =>
        {
            try
            {
                if (await import.RunAsync(run.Get(history), run.Get(restart), follows: !run.Get(once), token) is var (revision, keys))
                    await run.PrintFieldsAsync(("revision", revision), ("keys", keys));
                else
                    await run.PrintFieldsAsync(("finished", run.Table));
            }
            catch (OperationCanceledException) when (token.IsCancellationRequested && import.IsFollowing)
            {
                // Ctrl-C is the normal way to end this.
            }
        });
    }

    private Command MakeFinish() => Runs(
        new Command(
            "finish",
            "Complete the migration: copy the remaining changes and all leases, verify the table, and make it writable. Disconnect all "
                + "clients from etcd first. The command fails if any are still writing."),
        static async (run, import, token) => await run.PrintFieldsAsync(("revision", await import.FinishAsync(token))));

    private Command MakeVerify() => Runs(
        new Command(
            "verify",
            "During an import, compare every key in the table with etcd at the same revision. After an import, check that etcd has not "
                + "accepted any writes since the switchover. Exits with code 1 if the check fails."),
        static async (run, import, token) =>
        {
            (long revision, long? keys) = await import.VerifyAsync(token);
            await run.PrintFieldsAsync(("revision", revision), keys is null ? ("later_writes", 0L) : ("keys", keys));
        });

    private Command Runs(Command command, Func<Invocation, EtcdImport, CancellationToken, Task> action) =>
        common.Runs(command, async (run, token) =>
        {
            using EtcdConnection etcd = new(Source(run), Login(run));
            // All reads are linearizable, and a session would not survive a new copy of the table.
            ClientOptions options = run.Connection;
            using RegattaClient client = new(options with { Timeout = Patient(options), Session = Session.None });
            try
            {
                await action(run, new EtcdImport(new EtcdReader(etcd), client, run.Table, run.Context), token);
            }
            catch (EtcdException e)
            {
                throw e.ForCommand();
            }
            catch (HistoryLostException e)
            {
                throw new CommandException(
                    ExitCode.Failed, $"the import cannot continue: {e.Message}", "run `regatta import etcd --restart`");
            }
        });

    private static TimeSpan Patient(ClientOptions options) => options.Timeout < LeastTimeout ? LeastTimeout : options.Timeout;

    private ClientOptions Source(Invocation run)
    {
        CertificateFiles files =
            new() { Certificate = run.Get(_certificate) ?? "", Key = run.Get(_key) ?? "", Authorities = run.Get(_authorities) ?? "" };
        try
        {
            return ClientOptions.Of(run.Get(_from)) with
            {
                Timeout = Patient(run.Connection),
                Certificates = files == new CertificateFiles() ? null : files,
                Clock = run.Context.Clock,
            };
        }
        catch (FormatException e)
        {
            throw CommandException.Usage("--from: " + e.Message, "write HOST:PORT,HOST:PORT...");
        }
    }

    private AuthenticateRequest? Login(Invocation run) => (run.Get(_user), run.Get(_password)) switch
    {
        (null, null) => null,
        ({ } user, { } file) => new AuthenticateRequest { Name = user, Password = UserFile.ReadText(file).TrimEnd('\r', '\n') },
        _ => throw CommandException.Usage("--from-user and --from-password-file must be used together"),
    };
}
