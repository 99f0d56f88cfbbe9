namespace Regatta.Server.Promotions;

/// <summary>Another site objects to this site's lead.</summary>
internal closed record Objection
{
    /// <summary>A node refuses this site, or follows a newer promotion.</summary>
    /// <param name="Address">The node's address for other sites.</param>
    public sealed record Refuses(string Address) : Objection;

    /// <summary>A node has answered the survey with writes that this site has lost.</summary>
    /// <param name="Address">The node's address for other sites.</param>
    /// <param name="Epoch">Makes the objection void once an operator has decided, even if this node was down then.</param>
    public sealed record IsAhead(string Address, long Epoch) : Objection;

    /// <summary>A site is among those of the <see cref="NewerDataHold"/>. It might have no address.</summary>
    /// <param name="Epoch">As in <see cref="IsAhead"/>.</param>
    public sealed record SiteIsAhead(string Site, long Epoch) : Objection;
}
