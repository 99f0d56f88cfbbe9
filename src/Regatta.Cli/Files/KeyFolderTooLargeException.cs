using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>A folder is too large for the commands that hold all of its keys in memory.</summary>
internal sealed class KeyFolderTooLargeException(KeyFolder folder, string limit) : CommandException(
    Running.ExitCode.Failed, $"{folder} has more than {limit}, which is too much for this command; nothing was changed",
    "choose fewer keys with --prefix; for a whole large table, use `regatta export FILE` and `regatta import FILE`");
