namespace Regatta.Server.Membership.Joining;

/// <summary>
/// Thrown when this node cannot join with its join token, or cannot renew its certificate. The message says what to do, and never contains
/// the token.
/// </summary>
internal sealed class JoinException(string message) : Exception(message)
{
    /// <summary>Whether a retry might succeed, because the cause was a remote node that did not answer.</summary>
    public bool IsTransient { get; init; }
}
