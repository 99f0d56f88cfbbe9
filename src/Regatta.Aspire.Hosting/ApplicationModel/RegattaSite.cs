namespace Aspire.Hosting.ApplicationModel;

/// <summary>The Aspire resource for a single-node Regatta site. Its connection string is the address for clients.</summary>
public interface IRegattaSite : IResourceWithConnectionString, IResourceWithEndpoints, IResourceWithEnvironment, IResourceWithArgs,
    IResourceWithWaitSupport, IComputeResource
{
    ReferenceExpression IResourceWithConnectionString.ConnectionStringExpression =>
        ReferenceExpression.Create($"{new EndpointReference(this, RegattaEndpoints.Api)}");
}

/// <summary>The names of a node's Aspire endpoints, and their ports inside a container.</summary>
internal static class RegattaEndpoints
{
    public const string Api = "api";

    public const string Replication = "replication";

    public const string Rest = "rest";

    public static IReadOnlyDictionary<string, int> ContainerPorts { get; } =
        new Dictionary<string, int> { [Api] = 8443, [Replication] = 8444, [Rest] = 8446 };
}

/// <summary>The Aspire resource for a node that runs as a local <c>regatta</c> process.</summary>
internal sealed class RegattaExecutable(string name, string command, string workingDirectory)
    : ExecutableResource(name, command, workingDirectory), IRegattaSite;

/// <summary>The Aspire resource for a node that runs in a container.</summary>
internal sealed class RegattaContainer(string name) : ContainerResource(name), IRegattaSite;
