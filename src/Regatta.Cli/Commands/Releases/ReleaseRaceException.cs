using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Another client has written or released first. A later attempt can succeed.</summary>
internal sealed class ReleaseRaceException(int exitCode, string message, string hint) : CommandException(exitCode, message, hint);
