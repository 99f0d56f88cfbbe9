namespace Regatta.Server.Peers;

/// <summary>Answers one subsystem's requests from the other nodes of this site. Implementations are thread-safe.</summary>
internal interface IPeerRequestHandler
{
    /// <summary>One route for each kind of request. No two handlers may answer the same kind.</summary>
    IEnumerable<PeerRoute> Routes { get; }
}
