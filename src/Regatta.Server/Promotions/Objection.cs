namespace Regatta.Server.Promotions;

/// <summary>A node of another site objects to this site's lead.</summary>
/// <param name="Address">The node's address for other sites.</param>
internal abstract record Objection(string Address)
{
    /// <summary>The node refuses this site, or follows a newer promotion.</summary>
    public sealed record Refuses(string Address) : Objection(Address);

    /// <summary>The node has writes that this site has lost.</summary>
    /// <param name="Epoch">Makes the objection void once an operator has decided, even if this node was down then.</param>
    public sealed record IsAhead(string Address, long Epoch) : Objection(Address);
}
