using Regatta.Core;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Wraps the <c>AppliedState</c> struct in an object, so that it can be replaced atomically and other threads never see a torn value.
/// </summary>
internal sealed class AppliedStateBox(in AppliedState state)
{
    internal AppliedState State { get; } = state;

    /// <summary>Counts misses of the <see cref="PointReadCache"/>. Approximate, because updates are not atomic.</summary>
    internal int CacheMissCount { get; set; }
}
