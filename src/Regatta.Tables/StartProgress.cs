namespace Regatta.Tables;

/// <summary>What a starting node is waiting for, as text for the operator. Thread-safe.</summary>
public sealed class StartProgress
{
    private volatile Func<string> _waitsFor = static () => "opening its log";
    private volatile ISiteLink? _site;

    /// <summary>Text that follows "the node is starting: ". Names each unreachable node and the reason.</summary>
    public string WaitsFor => string.Join("; ", [_waitsFor(), .. _site?.Unreachable ?? []]);

    /// <param name="site">The link to the other nodes, used to name the unreachable ones in the status text.</param>
    public void Needs(ISiteLink site) => _site = site;

    public void Say(string what) => _waitsFor = () => what;

    /// <param name="what">
    /// Returns the current status text. Called on any thread whenever the status is read; must be fast and must not throw.
    /// </param>
    public void Say(Func<string> what) => _waitsFor = what;
}
