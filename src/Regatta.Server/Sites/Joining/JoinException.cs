namespace Regatta.Server.Sites.Joining;

/// <summary>This node cannot join, or cannot renew its certificate. The message says what to do, and never contains the token.</summary>
internal sealed class JoinException(string message) : Exception(message)
{
    /// <summary>A node did not answer, so the same request may succeed later.</summary>
    public bool IsTransient { get; init; }
}
