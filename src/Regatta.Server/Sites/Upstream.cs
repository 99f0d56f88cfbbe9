namespace Regatta.Server.Sites;

/// <summary>Which site this node pulls from: the leader site, or a relay. Thread-safe.</summary>
internal sealed class Upstream
{
    /// <summary>Null: the node pulls from the leader site, or its own site leads.</summary>
    public NamedSite? Relay { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }
}

/// <summary>A site's id and its <c>cluster.name</c>.</summary>
internal sealed record NamedSite(Guid Id, string Name);
