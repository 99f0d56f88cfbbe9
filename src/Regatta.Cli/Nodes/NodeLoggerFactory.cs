using Microsoft.Extensions.Logging;

namespace Regatta.Cli.Nodes;

/// <summary>The logger factory for one of several nodes in a process: adds the node's name to each line.</summary>
internal sealed class NodeLoggerFactory(ILoggerFactory inner, string nodeName) : ILoggerFactory
{
    // The node's name goes at the end of the category, because log filters match on the category's prefix.
    public ILogger CreateLogger(string categoryName) => inner.CreateLogger($"{categoryName}/{nodeName}");

    public void AddProvider(ILoggerProvider provider) => inner.AddProvider(provider);

    public void Dispose()
    {
        // The inner factory is disposed by its owner.
    }
}
