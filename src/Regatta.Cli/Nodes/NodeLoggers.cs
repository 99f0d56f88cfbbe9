using Microsoft.Extensions.Logging;

namespace Regatta.Cli.Nodes;

/// <summary>The logger factory for one of several nodes in a process: adds the node's name to each line.</summary>
internal sealed class NodeLoggers(ILoggerFactory loggers, string node) : ILoggerFactory
{
    // The node's name goes at the end of the category, because log filters match on the category's prefix.
    public ILogger CreateLogger(string categoryName) => loggers.CreateLogger($"{categoryName}/{node}");

    public void AddProvider(ILoggerProvider provider) => loggers.AddProvider(provider);

    public void Dispose()
    {
        // The inner factory is disposed by its owner.
    }
}
