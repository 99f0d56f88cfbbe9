using Regatta.Core;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Wraps the <c>AppliedState</c> struct in an object, so that it can be replaced atomically and other threads never see a torn value.
/// </summary>
internal sealed class PublishedState(in AppliedState state)
{
    internal AppliedState State { get; } = state;

    /// <summary>Reads of this state that <see cref="PointReadCache"/> could not answer. Approximate: updates may race.</summary>
    internal int Misses { get; set; }
}
