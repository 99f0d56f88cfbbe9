using System.Runtime.CompilerServices;
using Regatta.Core;

namespace Regatta.Server.Sites;

/// <summary>Which site this node pulls from: the leader site, or a relay. Thread-safe.</summary>
internal sealed class Upstream
{
    private volatile StrongBox<SiteEpoch> _epoch = new();

    /// <summary>The epoch that this node follows.</summary>
    public SiteEpoch Epoch { get => _epoch.Value; set => _epoch = new(value); }

    /// <summary>Null: the node pulls from the leader site, or its own site leads.</summary>
    public NamedSite? Relay { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>The leader site cannot be reached directly, so calls for it go through <see cref="Relay"/>.</summary>
    public bool Detours { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Raised when <see cref="Detours"/> should be checked: a direct call has failed, or the addresses have changed.</summary>
    public Signal Doubted { get; } = new();

    /// <summary>Tells the operator about a configured upstream that would close a cycle; null: none is known.</summary>
    public string? Cycle { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }
}

/// <summary>A site's id and name.</summary>
internal sealed record NamedSite(Guid Id, string Name);
