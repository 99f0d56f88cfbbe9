namespace Regatta.Server.Features.GoRegatta;

/// <summary>The nodes of a leader site that runs Go Regatta. Thread-safe.</summary>
internal interface IGoRegattaSite
{
    /// <summary>A client for one node. After a call fails, this property moves on to the site's next node.</summary>
    IGoRegattaClient CurrentNode { get; }
}
