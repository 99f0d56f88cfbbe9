namespace Regatta.Tables;

/// <summary>What a starting node is waiting for, as text for the operator. Thread-safe.</summary>
public sealed class StartProgress
{
    private volatile Func<string> _waitsFor = static () => "opening its log";
    private volatile ISiteLink? _site;

    /// <summary>
    /// The status text to show after "the node is starting: ". It says what the node is waiting for, which nodes it cannot reach, and why.
    /// </summary>
    public string WaitsFor => string.Join("; ", [_waitsFor(), .. _site?.Unreachable ?? []]);

    /// <summary>Makes the status text also list the nodes that this node cannot reach.</summary>
    /// <param name="site">The connections to the other nodes of the site.</param>
    public void Needs(ISiteLink site) => _site = site;

    public void Say(string what) => _waitsFor = () => what;

    /// <summary>Sets a callback that provides the status text.</summary>
    /// <param name="what">Called on any thread whenever the status is read. Must be fast and must not throw.</param>
    public void Say(Func<string> what) => _waitsFor = what;
}
