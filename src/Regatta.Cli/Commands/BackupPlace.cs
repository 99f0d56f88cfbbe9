using System.CommandLine;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

/// <summary>The arguments that tell a backup command where the backups are.</summary>
internal sealed class BackupPlace
{
    private readonly Positional<string> _place = new("PLACE", "Where the backups are: a directory of this machine, or s3://BUCKET/PREFIX.");

    public static ValueOption<string> MakeId() =>
        new("--backup", "BACKUP", "The backup, as `regatta backup list` names it. When left out: the newest.", defaultValue: "");

    public void AddTo(Command command) => command.Add(_place);

    public IBackupStorage Open(Invocation run) =>
        BackupStorage.Problem(run.Get(_place)) is { } problem
            ? throw CommandException.Usage("PLACE " + problem, "")
            : BackupStorage.Open(run.Get(_place), run.Context.Clock);
}
