using Regatta.Core;

namespace Regatta.Storage.Stores;

/// <summary>A state that is replaced atomically, so that readers on other threads never see a part of it.</summary>
internal sealed class PublishedState(in AppliedState state)
{
    internal AppliedState State { get; } = state;
}
