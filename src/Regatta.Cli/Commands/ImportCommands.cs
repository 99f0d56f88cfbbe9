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
        "Members of the etcd cluster, separated by commas; https://HOST:PORT uses TLS, and so does HOST:PORT with --from-cacert or "
            + "--from-cert.")
    { Recursive = true, Required = true };

    private readonly ValueOption<string?> _authorities = Shared("--from-cacert", "FILE", "Certificate of etcd's CA (PEM).");
    private readonly ValueOption<string?> _certificate = Shared("--from-cert", "FILE", "Client certificate for etcd (PEM).");
    private readonly ValueOption<string?> _key = Shared("--from-key", "FILE", "Private key of --from-cert (PEM).");
    private readonly ValueOption<string?> _user = Shared("--from-user", "NAME", "A user of etcd who may read all keys.");
    private readonly ValueOption<string?> _password = Shared("--from-password-file", "FILE", "File with the password of --from-user.");

    public static Command Create(CommonOptions common) => new ImportCommands(common).Create();

    private static ValueOption<string?> Shared(string name, string valueName, string description) =>
        new(name, valueName, description) { Recursive = true };

    private Command Create() => common.Connected(new Command(
        "import", "Move a running etcd into a table, with its revisions, versions and leases. Nothing is written to etcd.")
    {
        MakeEtcd(), MakeFinish(), MakeVerify(), common.Table, _from, _authorities, _certificate, _key, _user, _password,
    });

    private Command MakeEtcd()
    {
        ValueOption<uint> history = new("--history", "REVISIONS",
            "So many of etcd's latest revisions come with their changes, as far as etcd has them. Watches can continue from those.",
            100_000);
        Flag once = new("--once", "End when the table has caught up and is verified, instead of following etcd.");
        Flag restart = new("--restart", "Give up an unfinished import of the table, and copy etcd again.");
        Command command = new(
            "etcd",
            "Copy etcd into a new or empty table, verify the copy, and follow etcd's changes until Ctrl-C. Run it again to continue. "
                + "Until `regatta import finish` clients can read and watch the table but not write, and its leases do not expire.")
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
            "Switch over, after etcd's clients were cut off from it: take the last changes and all leases, verify the table, and let "
                + "clients write to it. Refused while clients write to etcd."),
        static async (run, import, token) => await run.PrintFieldsAsync(("revision", await import.FinishAsync(token))));

    private Command MakeVerify() => Runs(
        new Command(
            "verify",
            "During an import: compare all keys of the table with etcd's, at one revision. After it: check that etcd has accepted no "
                + "write since the switch. Exit code 1 if the check fails."),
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
        _ => throw CommandException.Usage("--from-user and --from-password-file need each other"),
    };
}
