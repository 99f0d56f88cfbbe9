namespace Regatta.Node;

/// <param name="Code">
/// Exit code of the process: 0 after a requested stop, or when the node was removed from its site; 1 after a failure.
/// </param>
/// <param name="Reason">A message for the operator.</param>
public sealed record NodeExit(int Code, string Reason)
{
    internal static NodeExit Requested { get; } = new(0, "the node was asked to stop");
}
