namespace Regatta.Tables;

/// <summary>What a starting node is waiting for, as text for the operator. Thread-safe.</summary>
public sealed class StartupStatus
{
    private volatile Func<string> _getStatus = static () => "opening its log";
    private volatile ISitePeerRpc? _peerRpc;

    /// <summary>
    /// The status text to show after "the node is starting: ". It says what the node is waiting for, which nodes it cannot reach, and why.
    /// </summary>
    public string Status => string.Join("; ", [_getStatus(), .. _peerRpc?.UnreachableNodeDescriptions ?? []]);

    public void IncludeUnreachablePeers(ISitePeerRpc site) => _peerRpc = site;

    public void Report(string status) => _getStatus = () => status;

    /// <param name="getStatus">Called on any thread whenever the status is read. Must be fast and must not throw.</param>
    public void Report(Func<string> getStatus) => _getStatus = getStatus;
}
