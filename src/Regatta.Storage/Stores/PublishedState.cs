using Regatta.Core;

namespace Regatta.Storage.Stores;

/// <summary>
/// Wraps the <c>AppliedState</c> struct in an object, so that it can be replaced atomically and other threads never see a torn value.
/// </summary>
internal sealed class PublishedState(in AppliedState state)
{
    internal AppliedState State { get; } = state;
}
